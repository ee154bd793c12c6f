// Reads a range of any size in steps, while the store keeps applying commands. Pure.
//
// The read copies no key and no value. It keeps references to the records (Record::hold), so the result
// survives a compaction and even the store's destruction. Unlike a snapshot or a hash, a read does not pause
// garbage collection: a slow client must not delay snapshots or fill the store.
//
// Invariant: the result equals that of Store::range() at revision().
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

#include "control/store/store.h"

namespace outrider::store {

class RangeRead {
  public:
    // The request must have passed Store::check().
    explicit RangeRead(RangeRequest request) : request_(std::move(request)) {}

    ~RangeRead() { release(records().size()); }
    RangeRead(const RangeRead&) = delete;
    RangeRead& operator=(const RangeRead&) = delete;

    // Visits up to `keys` keys, and returns true once the result is complete. The first call fixes
    // the revision. If a compaction passes the scan's revision, the scan starts again and finishes
    // within that call.
    bool scan(const Store& store, std::size_t keys);

    const RangeRequest& request() const { return request_; }

    // Returns the store's revision when the scan began.
    Revision revision() const { return revision_; }

    // Returns true if the store was compacted beyond the revision that is read. This read may then be the
    // only owner of its records.
    bool overtaken(const Store& store) const { return revision_read() < store.compacted(); }

    // These four are valid once scan() has returned true. The status is kOk, kCompacted or kFutureRevision.
    // count() and more() are as in RangeResponse.
    Status status() const { return status_; }
    std::int64_t count() const { return found_.count; }
    bool more() const { return found_.more; }
    std::span<const Record* const> records() const { return std::span(found_.records).subspan(released_); }

    // Drops the first `count` of records(), for example after they were sent. `count` must not
    // exceed their number.
    void release(std::size_t count);

    // Returns the memory of the list of pointers, without the records.
    std::size_t list_bytes() const { return found_.records.size() * sizeof(const Record*); }

  private:
    Revision revision_read() const { return request_.revision.value > 0 ? request_.revision : revision_; }

    const RangeRequest request_;
    Revision revision_;  // 0 before the scan
    Status status_ = Status::kOk;
    Store::Found found_;
    std::size_t released_ = 0;
    bool complete_ = false;
};

}  // namespace outrider::store
