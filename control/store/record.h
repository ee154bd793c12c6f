// One version of one key, packed into a single allocation together with the key and the value.
//
// Each key has a chain of records, newest first. KeyIndex holds the heads; the store's history also holds all
// records since the last compaction. A record is immutable except for `prev`, which compaction cuts.
// A reader may hold a record beyond the store's use of it, but must not follow `prev` then.
//
// The allocation begins with `prev` (8 bytes), the mod revision (8), the reference count (4) and flags (1).
// The key's length, the key and `sub` follow without padding. Unless the record is a deletion, it continues
// with mod minus create revision, the version, the value's length, the value and any lease (8).
//
// Lengths and small numbers are LEB128 varints. A key of 20 bytes with a value of 100 takes 146 bytes, where
// a struct of two strings takes 216 in three allocations.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

#include "control/store/types.h"

namespace outrider::store {

// Approximates a record's overhead in memory and in the index, beyond its key and value.
inline constexpr std::uint64_t kRecordCharge = 64;

class Record {
  public:
    // The unpacked contents of a record. `mod`, `sub` and `create` are etcd's terms.
    struct Fields {
        std::string_view key;

        // The revision that wrote this record.
        Revision mod;

        // The position of this change among those of its revision, from 0.
        std::uint32_t sub = 0;

        // True if the record marks the key's deletion. The fields below are then zero or empty.
        bool tombstone = false;

        // The revision at which the key was last created.
        Revision create;

        std::int64_t version = 0;
        LeaseId lease;
        std::string_view value;
    };

    // Allocates a record with a copy of `fields`. `prev` is the key's previous record, or null. The caller
    // gets the first reference.
    static Record* make(const Fields& fields, Record* prev);

    // These add and drop a reference. The last release() frees the record. The count is not thread-safe.
    void hold() const { ++references_; }
    static void release(const Record* record);

    // Returns the key's next older record, or null if there is none or compaction has dropped it.
    Record* prev() const { return prev_; }

    void set_prev(Record* prev) { prev_ = prev; }
    Revision mod() const { return {mod_}; }
    bool tombstone() const { return (flags_ & kTombstone) != 0; }

    // These two return views into the record, which are valid for as long as the record lives.
    std::string_view key() const;
    Fields fields() const;

    // Returns a copy that does not depend on the record.
    KeyValue key_value() const;

    // Returns the bytes that the record counts against the store's quota. The number is the same on every
    // member, whatever the allocator does.
    std::uint64_t charge() const;

  private:
    static constexpr std::uint8_t kTombstone = 1;
    static constexpr std::uint8_t kLeased = 2;

    Record() = default;

    // The size of the data members below, without padding. The packed fields follow them.
    static constexpr std::size_t kFixedBytes = 21;

    const unsigned char* packed() const { return reinterpret_cast<const unsigned char*>(this) + kFixedBytes; }

    Record* prev_ = nullptr;
    std::int64_t mod_ = 0;
    mutable std::uint32_t references_ = 1;
    std::uint8_t flags_ = 0;
};

// Returns the record in the chain that was current at `revision`, or null.
inline const Record* at_revision(const Record* newest, Revision revision) {
    while (newest != nullptr && newest->mod() > revision)
        newest = newest->prev();
    return newest;
}

}  // namespace outrider::store
