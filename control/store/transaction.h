// Applies the changes of one command atomically, under one revision.
//
// There is no rollback. So every operation is checked, and its response size is estimated, before the first
// change. Only Store uses these classes.
#pragma once

#include <cstdint>
#include <map>
#include <string_view>
#include <vector>

#include "control/store/key_range_set.h"
#include "control/store/store.h"

namespace outrider::store {

// Bounds the keys and values in the response to one transaction or deletion: a small request can hold 128
// ranges over all keys. This is a constant of the format, because every member must refuse the same commands.
inline constexpr std::uint64_t kTxnResponseBytesMax = std::uint64_t{64} << 20;

// The charge for each key in a response, in addition to its bytes.
inline constexpr std::uint64_t kTxnResponseKeyCharge = 64;

// Each scanned value counts this many bytes against kTxnResponseBytesMax, even if it is not returned. The
// charge applies to comparisons, ranges, and all deletions after the first. Otherwise 128 counts over all
// keys would stall every member. Scanning 8 million values takes about a second.
inline constexpr std::uint64_t kTxnScanCharge = 8;

// Holds the writes of a transaction's earlier operations, which a later range sees instead of the stored
// records. It refers to the request, which must outlive it.
class PlannedWrites {
  public:
    // Records a put whose value has `bytes` bytes.
    void put(std::string_view key, std::uint64_t bytes) { puts_[key] = bytes; }

    // Records a deletion. Returns true if it is the transaction's first one.
    bool erase(const KeyRange& range);

    // Returns whether a recorded put or deletion covers the key.
    bool touches(std::string_view key) const { return puts_.contains(key) || erased_.contains(key); }

    // Returns the bytes of all puts in the range, including those deleted since.
    std::uint64_t put_bytes(const KeyRange& range, bool keys_only) const;

  private:
    std::map<std::string_view, std::uint64_t> puts_;  // the values' bytes
    KeyRangeSet erased_;
    bool has_erased_ = false;
};

class Transaction {
  public:
    explicit Transaction(Store& store) : store_(store), base_(store.revision_) {}

    // Returns kOk if put() may run, or else kEmptyKey, kKeyNotFound or kLeaseNotFound.
    Status check(const PutRequest& put) const;

    // Adds the deletion to the estimated response size. Returns kOk or kResponseTooLarge.
    Status check(const DeleteRequest& request);

    // These two change the store at once and cannot fail. Call check() before them, and commit() afterwards.
    PutResponse put(const PutRequest& put);
    DeleteResponse erase(const DeleteRequest& request);

    // Reads a range. Unless the request names a revision, the result includes this transaction's changes.
    RangeResponse range(const RangeRequest& request) const;

    // Evaluates the comparisons, and then checks and runs the chosen branches. If any of their operations is
    // refused, the response has that status and nothing changes.
    Response run(const TxnRequest& txn);

    bool changed() const { return sub_ > 0; }
    Revision revision() const { return changed() ? base_ + 1 : base_; }

    // Raises the store's revision by 1, if the transaction has changed a key.
    void commit() { store_.revision_ = revision(); }

  private:
    // Says for each nested transaction, in execution order, whether its `success` branch runs. The parameter
    // `next` below is the current position in this list.
    using Path = std::vector<bool>;

    bool evaluate(const Compare& compare);
    void choose_branches(const TxnRequest& txn, Path& path);
    Status check(const TxnRequest& txn, const Path& path, std::size_t& next);
    Status check(const Op& op, const Path& path, std::size_t& next);

    // These add an upper bound of the operation's response size, before the operation runs.
    void plan(const PutRequest& put);
    void plan(const RangeRequest& range);
    void plan(const DeleteRequest& request);
    void add_to_response_size(const Record& record, bool keys_only);
    Status check_response_size() const {
        return response_bytes_ > kTxnResponseBytesMax ? Status::kResponseTooLarge : Status::kOk;
    }
    TxnResponse run(const TxnRequest& txn, const Path& path, std::size_t& next);
    OpResponse run(const Op& op, const Path& path, std::size_t& next);
    void write(KeyIndex::Cursor at, Record* before, Record::Fields fields);

    Store& store_;
    const Revision base_;

    // Counts the records that this transaction has written.
    std::uint32_t sub_ = 0;

    PlannedWrites planned_;
    std::uint64_t response_bytes_ = 0;  // planned so far
};

}  // namespace outrider::store
