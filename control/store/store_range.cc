// Implements the reading of ranges: at once for Store::range(), and in steps for RangeRead.
#include <algorithm>
#include <iterator>
#include <utility>

#include "control/store/range_read.h"
#include "control/store/store.h"
#include "control/store/transaction.h"

namespace outrider::store {
namespace {

constexpr std::size_t kCandidatesMin = 32;

bool fails_revision_filter(const RangeRequest& request, const Record::Fields& kv) {
    const auto below = [](Revision actual, Revision min) { return min.value != 0 && actual < min; };
    const auto above = [](Revision actual, Revision max) { return max.value != 0 && actual > max; };
    return below(kv.mod, request.min_mod_revision) || above(kv.mod, request.max_mod_revision) ||
           below(kv.create, request.min_create_revision) || above(kv.create, request.max_create_revision);
}

std::size_t limit_of(const RangeRequest& request) {
    return request.limit > 0 ? static_cast<std::size_t>(request.limit) : SIZE_MAX;
}

// Moves the first `limit` records, by `rank_of` and in sorted order, to the front of `found`. Records of
// equal rank stay in key order. Each record is unpacked once, and only the selected ones are sorted.
template <typename RankOf>
void select_by(RankOf rank_of, bool descend, std::size_t limit, std::vector<const Record*>& found) {
    using Ranked = std::pair<decltype(rank_of(*found.front())), std::size_t>;  // with the position
    const auto precedes = [descend](const Ranked& a, const Ranked& b) {
        const auto order = a.first <=> b.first;
        return order == 0 ? a.second < b.second : (order > 0) == descend;
    };

    // Whenever there are twice as many candidates as needed, the worse half is dropped.
    std::vector<Ranked> best;
    const auto drop_surplus = [&] {
        if (best.size() <= limit) return;
        std::nth_element(best.begin(), best.begin() + static_cast<std::ptrdiff_t>(limit), best.end(),
                         precedes);
        best.resize(limit);
    };
    for (std::size_t i = 0; i < found.size(); ++i) {
        best.emplace_back(rank_of(*found[i]), i);
        if (best.size() / 2 > limit + kCandidatesMin) drop_surplus();
    }
    drop_surplus();
    std::sort(best.begin(), best.end(), precedes);

    std::vector<const Record*> ordered;
    ordered.reserve(found.size());
    for (const Ranked& one : best)
        ordered.push_back(std::exchange(found[one.second], nullptr));
    std::ranges::copy_if(found, std::back_inserter(ordered),
                         [](const Record* rest) { return rest != nullptr; });
    found = std::move(ordered);
}

// The order of the records beyond the request's limit is unspecified.
void sort(const RangeRequest& request, std::vector<const Record*>& found) {
    const bool descend = request.order == RangeRequest::Order::kDescend;
    const auto select = [&](auto rank_of) {
        select_by(rank_of, descend, std::min(limit_of(request), found.size()), found);
    };
    switch (request.target) {
        case RangeRequest::Target::kKey:  // already in key order
            if (descend) std::reverse(found.begin(), found.end());
            return;
        case RangeRequest::Target::kVersion:
            return select([](const Record& record) { return record.fields().version; });
        case RangeRequest::Target::kCreate:
            return select([](const Record& record) { return record.fields().create.value; });
        case RangeRequest::Target::kMod:
            return select([](const Record& record) { return record.mod().value; });
        case RangeRequest::Target::kValue:
            return select([](const Record& record) { return record.fields().value; });
    }
}

}  // namespace

Status Store::check(const RangeRequest& request, const Limits& limits) {
    if (request.range.key.empty()) return Status::kEmptyKey;
    // A bound may be one byte longer than the longest key, because clients append a zero byte to a key to
    // continue right after it.
    const std::size_t bound_bytes_max = limits.key_bytes_max + 1;
    const bool large =
        request.range.key.size() > bound_bytes_max || request.range.end.size() > bound_bytes_max;
    return large ? Status::kRequestTooLarge : Status::kOk;
}

Status Store::check_revision(const RangeRequest& request) const {
    if (request.revision.value <= 0) return Status::kOk;
    if (request.revision > revision_) return Status::kFutureRevision;
    return request.revision < compacted_ ? Status::kCompacted : Status::kOk;
}

Store::RangeResult Store::range(const RangeRequest& request, const Limits& limits) const {
    if (const Status status = check(request, limits); status != Status::kOk) return {status, {}};
    if (const Status status = check_revision(request); status != Status::kOk) return {status, {}};
    return {Status::kOk, range_at(request)};
}

bool Store::find_more(const RangeRequest& request, Revision revision, const PlannedWrites* planned,
                      std::size_t keys, Found& found) const {
    const bool has_revision_filter =
        request.min_mod_revision.value != 0 || request.max_mod_revision.value != 0 ||
        request.min_create_revision.value != 0 || request.max_create_revision.value != 0;
    const std::size_t limit = limit_of(request);
    // Fetch one record beyond the limit to find out whether there are more. Sorting and filtering need all
    // records.
    const bool needs_all =
        has_revision_filter || request.order != RangeRequest::Order::kNone || limit == SIZE_MAX;
    std::size_t wanted = needs_all ? SIZE_MAX : limit + 1;
    if (request.count_only) wanted = 0;

    auto at = index_.lower_bound(found.next_key.empty() ? request.range.key : found.next_key);
    for (; at.valid() && request.range.contains(at.record()->key()); at.next(), --keys) {
        if (keys == 0) {
            found.next_key = at.record()->key();
            return false;
        }
        const Record* record = at_revision(at.record(), revision);
        if (record == nullptr || record->tombstone()) continue;
        if (planned != nullptr && planned->touches(record->key())) continue;
        ++found.count;
        if (found.records.size() >= wanted) continue;
        if (has_revision_filter && fails_revision_filter(request, record->fields())) continue;
        found.records.push_back(record);
    }
    found.more = found.records.size() > limit;
    return true;
}

Store::Found Store::find(const RangeRequest& request, const PlannedWrites* planned) const {
    Found found;
    find_more(request, request.revision.value > 0 ? request.revision : revision_, planned, SIZE_MAX, found);
    sort(request, found.records);
    if (found.more) found.records.resize(limit_of(request));
    return found;
}

RangeResponse Store::range_at(const RangeRequest& request) const {
    const Found found = find(request, /*planned=*/nullptr);
    RangeResponse response;
    response.count = found.count;
    response.more = found.more;
    response.kvs.reserve(found.records.size());
    for (const Record* record : found.records) {
        const Record::Fields fields = record->fields();
        KeyValue& kv = response.kvs.emplace_back();
        kv = {std::string(fields.key), fields.create, fields.mod, fields.version, {}, fields.lease};
        if (!request.keys_only) kv.value = fields.value;
    }
    return response;
}

// ---- reading in steps ----

bool RangeRead::scan(const Store& store, std::size_t keys) {
    if (complete_) return true;

    const bool restarts = revision_.value != 0 && overtaken(store);
    if (restarts) {
        release(records().size());
        found_ = {};
        released_ = 0;
    }
    if (restarts || revision_.value == 0) {
        revision_ = store.revision();
        status_ = store.check_revision(request_);
        complete_ = status_ != Status::kOk;
        if (complete_) return true;
    }

    std::vector<const Record*>& list = found_.records;
    const std::size_t held = list.size();
    complete_ =
        store.find_more(request_, revision_read(), /*planned=*/nullptr, restarts ? SIZE_MAX : keys, found_);
    for (const Record* record : records().subspan(held))
        record->hold();
    if (!complete_) return false;

    sort(request_, list);
    for (; list.size() > limit_of(request_); list.pop_back())
        Record::release(list.back());
    return true;
}

void RangeRead::release(std::size_t count) {
    for (const Record* record : records().first(count))
        Record::release(record);
    released_ += count;
}

}  // namespace outrider::store
