// Applies the changes of one command atomically, under one revision.
#pragma once

#include <cstdint>
#include <map>
#include <string_view>
#include <vector>

#include "control/store/store.h"

namespace outrider::store {

// Bounds the keys and values in the response to one transaction or deletion: a small request can hold 128
// ranges over all keys. This is a constant of the format, because every member must refuse the same commands.
inline constexpr std::uint64_t kTxnResponseBytesMax = std::uint64_t{64} << 20;
// The charge for each key in a response, in addition to its bytes.
inline constexpr std::uint64_t kTxnResponseKeyCharge = 64;
// The charge for each value that a comparison, a range or a second deletion scans, returned or not. Otherwise
// 128 counts over all keys would stall every member. Scanning 8 million values takes about a second.
inline constexpr std::uint64_t kTxnScanCharge = 8;

// Holds the writes of a transaction's earlier operations, which a later range sees instead of the stored
// records. It refers to the request, which must outlive it.
class PlannedWrites {
  public:
    void put(std::string_view key, std::uint64_t bytes) { puts_[key] = bytes; }
    // Returns true for the first deletion.
    bool erase(const KeyRange& range) {
        erased_.push_back(&range);
        return erased_.size() == 1;
    }
    bool touches(std::string_view key) const;
    // Returns the bytes of all puts in the range, including those deleted since.
    std::uint64_t put_bytes(const KeyRange& range, bool keys_only) const;

  private:
    std::map<std::string_view, std::uint64_t> puts_;  // the values' bytes
    std::vector<const KeyRange*> erased_;
};

class Transaction {
  public:
    explicit Transaction(Store& store) : store_(store), base_(store.revision_) {}

    // Returns the status with which put() would refuse; changes nothing.
    Status check(const PutRequest& put) const;
    Status check(const DeleteRequest& request);
    PutResponse put(const PutRequest& put);
    DeleteResponse erase(const DeleteRequest& request);
    RangeResponse range(const RangeRequest& request) const;
    // Refuses the whole transaction, before any change, if one operation on the chosen path is refused.
    Response run(const TxnRequest& txn);

    bool changed() const { return sub_ > 0; }
    Revision revision() const { return changed() ? base_ + 1 : base_; }
    void commit() { store_.revision_ = revision(); }

  private:
    // Holds the chosen branch of each transaction, in execution order.
    using Path = std::vector<bool>;

    bool holds(const Compare& compare);
    void choose(const TxnRequest& txn, Path& path);
    Status check(const TxnRequest& txn, const Path& path, std::size_t& next);
    Status check(const Op& op, const Path& path, std::size_t& next);
    // Adds an upper bound of the operation's response size, before the operation runs.
    void plan(const PutRequest& put);
    void plan(const RangeRequest& range);
    void plan(const DeleteRequest& request);
    void count(const Record& record, bool keys_only);
    Status room() const {
        return response_bytes_ > kTxnResponseBytesMax ? Status::kResponseTooLarge : Status::kOk;
    }
    TxnResponse run(const TxnRequest& txn, const Path& path, std::size_t& next);
    OpResponse run(const Op& op, const Path& path, std::size_t& next);
    void write(KeyIndex::Cursor at, Record* before, Record::Fields fields);

    Store& store_;
    const Revision base_;
    std::uint32_t sub_ = 0;
    PlannedWrites planned_;
    std::uint64_t response_bytes_ = 0;  // planned so far
};

}  // namespace outrider::store
