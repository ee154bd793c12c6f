// One version of one key, packed into a single allocation together with the key and the value.
//
// Each key has a chain of records, newest first. KeyIndex holds the heads; the store's history also holds all
// records since the last compaction. A record is immutable except for `prev`, which compaction cuts.
// A reader may hold a record beyond the store's use of it, but must not follow `prev` then.
//
// In memory: prev (8 bytes), mod revision (8), holders (4), then packed without padding: flags (1), key
// length, key, number in its transaction, and for a value: mod - create revision, version, value length,
// value, lease (8, if any). Lengths and small numbers are LEB128 varints. A key of 20 bytes with a value of
// 100 takes 146 bytes, where a struct of two strings takes 216 in three allocations.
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
    struct Fields {
        std::string_view key;
        Revision mod;
        std::uint32_t sub = 0;  // position within its revision
        bool tombstone = false;
        // Only a value has these.
        Revision create;
        std::int64_t version = 0;
        LeaseId lease;
        std::string_view value;
    };

    static Record* make(const Fields& fields, Record* prev);
    // make() gives the store the first hold. The last release frees the record.
    void hold() const { ++holders_; }
    static void release(const Record* record);

    Record* prev() const { return prev_; }
    void cut(Record* prev) { prev_ = prev; }
    Revision mod() const { return {mod_}; }
    bool tombstone() const { return (flags_ & kTombstone) != 0; }
    std::string_view key() const;
    Fields fields() const;
    KeyValue key_value() const;
    // The record's share of the database's size: the same on every member, whatever the allocator does.
    std::uint64_t charge() const;

  private:
    static constexpr std::uint8_t kTombstone = 1;
    static constexpr std::uint8_t kLeased = 2;

    Record() = default;
    static constexpr std::size_t kHead = 21;  // up to flags_
    const unsigned char* packed() const { return reinterpret_cast<const unsigned char*>(this) + kHead; }

    Record* prev_ = nullptr;
    std::int64_t mod_ = 0;
    mutable std::uint32_t holders_ = 1;
    std::uint8_t flags_ = 0;
};

// Returns the record in the chain that was current at `revision`, or null.
inline const Record* at_revision(const Record* newest, Revision revision) {
    while (newest != nullptr && newest->mod() > revision)
        newest = newest->prev();
    return newest;
}

}  // namespace outrider::store
