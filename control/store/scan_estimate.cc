#include "control/store/scan_estimate.h"

#include <algorithm>
#include <string_view>
#include <vector>

namespace outrider::store {
namespace {

struct PlannedScan {
    const KeyRange* range = nullptr;
    Revision revision{};  // 0 or less: the newest
    RangeRequest::Target sorted_by = RangeRequest::Target::kKey;
};

struct ScanPlan {
    std::vector<PlannedScan> scans;
    std::vector<std::string_view> puts;

    void add(const TxnRequest& txn) {
        for (const Compare& compare : txn.compare)
            scans.push_back({&compare.range});
        for (const auto* list : {&txn.success, &txn.failure}) {
            for (const Op& op : *list)
                add(op);
        }
    }

    void add(const Op& op) {
        if (const auto* put = std::get_if<PutRequest>(&op.request)) puts.push_back(put->key);
        if (const auto* erase = std::get_if<DeleteRequest>(&op.request)) scans.push_back({&erase->range});
        if (const auto* read = std::get_if<RangeRequest>(&op.request))
            scans.push_back({&read->range, read->revision, read->target});
        if (const auto* inner = std::get_if<TxnRequest>(&op.request)) add(*inner);
    }
};

// Counts the records that a read at `revision` visits for one key.
std::uint64_t versions_visited(const Record* record, Revision revision) {
    std::uint64_t count = 1;
    for (; revision.value > 0 && record != nullptr && record->mod() > revision; record = record->prev())
        ++count;
    return count;
}

bool sorts(const PlannedScan& scan) {
    return scan.sorted_by != RangeRequest::Target::kKey;
}

// Expresses the work of sorting one key as a number of visits.
std::uint64_t sorting_charge(const PlannedScan& scan, const Record* newest) {
    constexpr std::uint64_t kVisitsPerRecord = 2;
    constexpr std::uint64_t kComparedBytesPerVisit = 128;
    const Record* const record = scan.revision.value > 0 ? at_revision(newest, scan.revision) : newest;
    if (!sorts(scan) || record == nullptr) return 0;
    if (scan.sorted_by != RangeRequest::Target::kValue) return kVisitsPerRecord;
    return kVisitsPerRecord + record->fields().value.size() / kComparedBytesPerVisit;
}

}  // namespace

bool scans_more_than(std::uint64_t records_max, const TxnRequest& txn, const KeyIndex& index,
                     const Limits& limits) {
    constexpr std::size_t kLists = 3;  // compare, success and failure
    ScanPlan plan;
    plan.add(txn);
    if (plan.scans.size() <= kLists * limits.txn_ops_max && std::ranges::none_of(plan.scans, sorts))
        return false;

    std::ranges::sort(plan.puts);
    std::uint64_t visited = 0;
    for (const PlannedScan& scan : plan.scans) {
        const KeyRange& range = *scan.range;
        const auto in_range = [&](std::string_view key) { return range.contains(key); };
        const auto put = std::ranges::lower_bound(plan.puts, std::string_view(range.key));
        visited += static_cast<std::uint64_t>(std::partition_point(put, plan.puts.end(), in_range) - put);

        auto at = index.lower_bound(range.key);
        for (; visited <= records_max && at.valid() && in_range(at.record()->key()); at.next())
            visited += versions_visited(at.record(), scan.revision) + sorting_charge(scan, at.record());
        if (visited > records_max) return true;
    }
    return false;
}

}  // namespace outrider::store
