#include "control/store/transaction.h"

#include <algorithm>
#include <utility>

namespace outrider::store {
namespace {

bool satisfies(Compare::Result wanted, std::strong_ordering order) {
    switch (wanted) {
        case Compare::Result::kEqual:
            return order == 0;
        case Compare::Result::kGreater:
            return order > 0;
        case Compare::Result::kLess:
            return order < 0;
        case Compare::Result::kNotEqual:
            return order != 0;
    }
    return false;
}

bool compare_with(const Compare& compare, const Record::Fields& kv) {
    std::int64_t actual = 0;
    switch (compare.target) {
        case Compare::Target::kValue:
            return satisfies(compare.result, kv.value <=> std::string_view(compare.value));
        case Compare::Target::kVersion:
            actual = kv.version;
            break;
        case Compare::Target::kCreate:
            actual = kv.create.value;
            break;
        case Compare::Target::kMod:
            actual = kv.mod.value;
            break;
        case Compare::Target::kLease:
            actual = kv.lease.value;
            break;
    }
    return satisfies(compare.result, actual <=> compare.number);
}

}  // namespace

bool PlannedWrites::erase(const KeyRange& range) {
    if (range.single()) {
        erased_.add_key(range.key);
    } else if (range.unbounded()) {
        erased_.add_from(range.key);
    } else {
        erased_.add_interval(range.key, range.end);
    }
    return !std::exchange(has_erased_, true);
}

std::uint64_t PlannedWrites::put_bytes(const KeyRange& range, bool keys_only) const {
    std::uint64_t bytes = 0;
    for (auto it = puts_.lower_bound(range.key); it != puts_.end() && range.contains(it->first); ++it)
        bytes += kTxnResponseKeyCharge + it->first.size() + (keys_only ? 0 : it->second);
    return bytes;
}

Status Transaction::check(const PutRequest& put) const {
    if (put.key.empty()) return Status::kEmptyKey;  // snapshots rely on non-empty keys
    if (put.ignore_value || put.ignore_lease) {
        const auto at = store_.index_.find(put.key);
        if (!at.valid() || at.record()->tombstone()) return Status::kKeyNotFound;
    }
    if (put.lease.value != 0 && !store_.leases_.contains(put.lease)) return Status::kLeaseNotFound;
    return Status::kOk;
}

Status Transaction::check(const DeleteRequest& request) {
    plan(request);
    return check_response_size();
}

void Transaction::add_to_response_size(const Record& record, bool keys_only) {
    const Record::Fields fields = record.fields();
    response_bytes_ += kTxnResponseKeyCharge + fields.key.size() + (keys_only ? 0 : fields.value.size());
}

void Transaction::plan(const PutRequest& put) {
    const auto at = store_.index_.find(put.key);
    const Record* before = at.valid() && !at.record()->tombstone() ? at.record() : nullptr;
    if (put.prev_kv && before != nullptr) add_to_response_size(*before, /*keys_only=*/false);
    const bool keeps_value = put.ignore_value && before != nullptr;
    planned_.put(put.key, keeps_value ? before->fields().value.size() : put.value.size());
}

// Adds an upper bound for this range to the estimated response size. The bound is the sum of two parts: the
// stored keys that the transaction's earlier writes do not touch, and all keys in the range that the
// transaction has put so far. This sum is an upper bound for any sort order and limit.
void Transaction::plan(const RangeRequest& range) {
    const bool newest = range.revision.value <= 0;
    const Store::Found found = store_.find(range, newest ? &planned_ : nullptr);
    response_bytes_ += kTxnScanCharge * static_cast<std::uint64_t>(found.count);
    if (range.count_only) return;
    for (const Record* record : found.records) {
        add_to_response_size(*record, range.keys_only);
        if (check_response_size() != Status::kOk) return;
    }
    if (newest) response_bytes_ += planned_.put_bytes(range.range, range.keys_only);
}

void Transaction::plan(const DeleteRequest& request) {
    const bool first = planned_.erase(request.range);
    if (first && !request.prev_kv) return;
    for (auto at = store_.index_.lower_bound(request.range.key); at.valid(); at.next()) {
        const Record* before = at.record();
        if (!request.range.contains(before->key()) || check_response_size() != Status::kOk) break;
        if (before->tombstone()) continue;
        if (!first) response_bytes_ += kTxnScanCharge;
        if (request.prev_kv) add_to_response_size(*before, /*keys_only=*/false);
    }
    if (request.prev_kv) response_bytes_ += planned_.put_bytes(request.range, /*keys_only=*/false);
}

// Makes a new record the newest of its key. `before` is the key's record at `at`, or null for a new key.
void Transaction::write(KeyIndex::Cursor at, Record* before, Record::Fields fields) {
    fields.mod = base_ + 1;
    fields.sub = sub_++;
    Record* record = Record::make(fields, before);
    if (before != nullptr)
        at.replace(record);
    else
        store_.index_.insert(at, record);

    store_.history_.push_back(record);
    store_.events_.push_back(record);
    store_.leases_.replaced(before, record);
    store_.account_for(before, *record);
}

PutResponse Transaction::put(const PutRequest& put) {
    PutResponse response;
    const auto at = store_.index_.lower_bound(put.key);
    Record* before = at.valid() && at.record()->key() == put.key ? at.record() : nullptr;

    Record::Fields fields;
    fields.key = put.key;
    fields.value = put.value;
    fields.lease = put.lease;
    fields.create = base_ + 1;
    fields.version = 1;
    if (before != nullptr && !before->tombstone()) {
        const Record::Fields old = before->fields();
        fields.create = old.create;
        fields.version = old.version + 1;
        if (put.ignore_value) fields.value = old.value;
        if (put.ignore_lease) fields.lease = old.lease;
        if (put.prev_kv) response.prev_kv = before->key_value();
    }

    write(at, before, fields);
    return response;
}

DeleteResponse Transaction::erase(const DeleteRequest& request) {
    DeleteResponse response;
    for (auto at = store_.index_.lower_bound(request.range.key); at.valid(); at.next()) {
        Record* before = at.record();
        if (!request.range.contains(before->key())) break;
        if (before->tombstone()) continue;
        ++response.deleted;
        if (request.prev_kv) response.prev_kvs.push_back(before->key_value());
        Record::Fields fields;
        fields.key = before->key();
        fields.tombstone = true;
        write(at, before, fields);
    }
    return response;
}

RangeResponse Transaction::range(const RangeRequest& request) const {
    RangeRequest resolved = request;
    // Read the newest records rather than those at the store's revision. The transaction must see its own
    // writes, which have a higher revision.
    if (resolved.revision.value <= 0) resolved.revision = {INT64_MAX};
    return store_.range_at(resolved);
}

bool Transaction::evaluate(const Compare& compare) {
    bool found_key = false;
    for (auto at = store_.index_.lower_bound(compare.range.key); at.valid(); at.next()) {
        const Record* record = at.record();
        if (!compare.range.contains(record->key())) break;
        if (record->tombstone()) continue;
        found_key = true;
        response_bytes_ += kTxnScanCharge;
        if (check_response_size() != Status::kOk) return false;
        if (!compare_with(compare, record->fields())) return false;
    }
    if (found_key) return true;
    return compare.target != Compare::Target::kValue && compare_with(compare, {});
}

void Transaction::choose_branches(const TxnRequest& txn, Path& path) {
    const bool success =
        std::all_of(txn.compare.begin(), txn.compare.end(), [this](const Compare& c) { return evaluate(c); });
    path.push_back(success);
    for (const Op& op : success ? txn.success : txn.failure) {
        if (const auto* inner = std::get_if<TxnRequest>(&op.request)) choose_branches(*inner, path);
    }
}

Status Transaction::check(const TxnRequest& txn, const Path& path, std::size_t& next) {
    const bool succeeded = path[next];
    ++next;
    for (const Op& op : succeeded ? txn.success : txn.failure) {
        if (const Status status = check(op, path, next); status != Status::kOk) return status;
    }
    return Status::kOk;
}

Status Transaction::check(const Op& op, const Path& path, std::size_t& next) {
    if (const auto* inner = std::get_if<TxnRequest>(&op.request)) return check(*inner, path, next);
    if (const auto* erase_op = std::get_if<DeleteRequest>(&op.request)) return check(*erase_op);
    if (const auto* put_op = std::get_if<PutRequest>(&op.request)) {
        if (const Status status = check(*put_op); status != Status::kOk) return status;
        plan(*put_op);
    } else if (const auto* range_op = std::get_if<RangeRequest>(&op.request)) {
        if (const Status status = store_.check_revision(*range_op); status != Status::kOk) return status;
        plan(*range_op);
    }
    return check_response_size();
}

OpResponse Transaction::run(const Op& op, const Path& path, std::size_t& next) {
    OpResponse response;
    if (const auto* put_op = std::get_if<PutRequest>(&op.request)) response.body = put(*put_op);
    if (const auto* erase_op = std::get_if<DeleteRequest>(&op.request)) response.body = erase(*erase_op);
    if (const auto* range_op = std::get_if<RangeRequest>(&op.request)) response.body = range(*range_op);
    response.revision = revision();
    if (const auto* inner = std::get_if<TxnRequest>(&op.request)) {
        response.body = run(*inner, path, next);
        response.revision = {};
    }
    return response;
}

TxnResponse Transaction::run(const TxnRequest& txn, const Path& path, std::size_t& next) {
    TxnResponse response;
    response.succeeded = path[next++];
    for (const Op& op : response.succeeded ? txn.success : txn.failure)
        response.responses.push_back(run(op, path, next));
    return response;
}

Response Transaction::run(const TxnRequest& txn) {
    Path path;
    choose_branches(txn, path);

    std::size_t next = 0;
    Response response;
    response.status = check_response_size();
    if (response.status == Status::kOk) response.status = check(txn, path, next);
    if (response.status == Status::kOk) {
        next = 0;
        response.body = run(txn, path, next);
    }
    response.revision = revision();
    return response;
}

}  // namespace outrider::store
