// Writes the whole state of a store as a stream of frames, and reads it back. Equal stores give equal bytes.
//
// Format, version 1. Every integer outside of a payload is little-endian. A snapshot is a sequence of frames:
//    0   4  payload length, 1 to kFrameBytesMax
//    4   4  ordinal: 0, 1, 2 …
//    8   8  check: XXH3_64(payload, seed = previous frame's check (0 for the first) + this ordinal)
//   16   …  payload: a kind (one byte), then packed items of that kind. Numbers are LEB128 varints in their
//           shortest form (a negative one as its 64 bits); text is a length and bytes.
// The seed chains the frames, so a missing, moved, repeated or foreign frame is detected at its position.
// base/wal/format.h explains why the check is XXH3 and not a CRC-32.
//
// Kinds, in this order
//   'H' once: "OUTRIDER-KV", format version, applied index, revision, compacted, store time (ms),
//       number of records
//   'L' leases by id: id, TTL in seconds, index of the grant
//   'S' sessions by id: id, last sequence, used (ms), revision, stored response (text)
//   'K' records by key, each key's from old to new: key (empty: same as the previous record), mod revision,
//       position in its revision, kind (0 value, 1 deletion); for a value also create revision, version,
//       lease, value
//   'E' once: number of frames before it
// A frame of L, S or K is closed by the item that brings its payload to kFrameBytes or more.
//
// The index, the history, the keys of leases and the size in bytes are rebuilt from the records and leases.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "control/store/store.h"

namespace outrider::store {

// These are the size of a frame's header and the offsets of its fields, as listed above.
inline constexpr std::size_t kFrameHeaderBytes = 16;
inline constexpr std::size_t kFrameOrdinalOffset = 4;
inline constexpr std::size_t kFrameChecksumOffset = 8;

// The writer ends a frame once its payload has reached this size.
inline constexpr std::size_t kFrameBytes = std::size_t{256} << 10;

// The reader refuses a larger payload.
inline constexpr std::size_t kFrameBytesMax = std::size_t{32} << 20;

// Writes the current state one frame at a time while the store keeps applying commands; later records are
// skipped. Garbage collection pauses until the writer is destroyed. Leases and sessions have no history, so
// they are copied immediately.
class SnapshotWriter {
  public:
    // Finishes the store's garbage collection first. So the store must not be both collecting() and pinned().
    // The store must outlive the writer.
    explicit SnapshotWriter(Store& store);

    ~SnapshotWriter();
    SnapshotWriter(const SnapshotWriter&) = delete;
    SnapshotWriter& operator=(const SnapshotWriter&) = delete;

    std::uint64_t applied_index() const { return applied_index_; }
    Revision revision() const { return revision_; }

    // Appends the next frame to `out`. Returns false, and appends nothing, once the snapshot is complete.
    bool next(std::string& out);

  private:
    void write_tables();
    bool write_records();
    void write_record(const Record& record, bool same_key);
    void begin_frame(char kind);
    void end_frame();

    const Store& store_;
    const std::uint64_t applied_index_;
    const Revision revision_;
    std::uint32_t ordinal_ = 0;
    std::uint64_t checksum_ = 0;
    std::string payload_;

    // Complete frames, of which next() has returned the first `taken_` bytes.
    std::string ready_;

    std::size_t taken_ = 0;

    // The unwritten records of the current key, newest first.
    std::vector<const Record*> chain_;

    // True if a record of the current key has been written, so that the next one omits the key.
    bool same_key_ = false;

    std::string next_key_;  // resume at this key
    bool at_end_ = false;
};

// Rebuilds a store from the bytes of a snapshot, which may be damaged. After an error in add(), every call
// returns that error.
class SnapshotReader {
  public:
    // With kCheckOnly, the reader holds one record at a time, and the resulting store has no keys. It then
    // omits one check, which needs all records: that the changes of a revision are numbered without a gap.
    enum class Records : std::uint8_t { kKeep, kCheckOnly };

    explicit SnapshotReader(Records records = Records::kKeep);
    ~SnapshotReader();

    // Reads the next piece, which may have any size. The error names the damaged frame.
    Result<void> add(std::string_view bytes);

    // Returns the store after the last piece, or an error if the snapshot is incomplete. Call this once.
    Result<std::unique_ptr<Store>> finish();

    // Counts the keys that were read so far, including deleted ones.
    std::uint64_t keys() const { return keys_; }

  private:
    Result<void> read_frame(std::string_view payload);
    Result<void> read_header(std::string_view items);
    Result<void> read_leases(std::string_view items);
    Result<void> read_sessions(std::string_view items);
    Result<void> read_records(std::string_view items);
    Result<void> read_end(std::string_view items);
    Result<void> add_record(const Record::Fields& fields, bool same_key);
    Error frame_error(std::string_view what) const;

    const Records records_;
    std::unique_ptr<Store> store_;
    std::unique_ptr<Record, void (*)(const Record*)> unkept_{nullptr, Record::release};  // the last record
    std::uint64_t keys_ = 0;
    std::vector<Record*> history_;  // in key order
    std::string error_;
    std::string pending_;
    std::uint32_t ordinal_ = 0;
    std::uint64_t checksum_ = 0;
    char last_kind_ = 0;
    std::uint64_t records_expected_ = 0;
};

}  // namespace outrider::store
