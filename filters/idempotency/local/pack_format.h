// Specifies the files of an archive (local/archive.h). Pure. They have the version of the log beside them.
//
// A pack holds keys that are done, and that expire at about the same time. It has a random id and three
// files. Integers are little-endian, checks are XXH3_64, and times are microseconds on the archive's clock.
//
// ID.responses  holds the headers and the body of each response, and nothing else.
// ID.keys       holds entries, each at a multiple of 8:
//    0   8  check of the rest of the entry, with the seed id + offset; inverted for a forgotten key
//    8   4  size of the record
//   12   4  offset of the response, or 2^32 - 1 without a response
//   16   8  sizes of its headers and of its body, 4 bytes each
//   24   8  check of the response
//   32   …  a record of type 35 (rules/record.h)
// ID.index      can be rebuilt from ID.keys. It holds 8-byte words: the check of the summary with the seed
//               salt + id, the members of PackSummary, and the three sections. A section is sorted. Each of
//               its words has 40 bits of a salted hash, and below them an entry's offset divided by 8.
//
// The file "archive" holds three words: their check, the salt, and the offset of the clock.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "filters/idempotency/rules/record.h"

namespace outrider::idempotency {

struct ResponsePlace {
    std::uint32_t offset = 0;
    std::uint32_t headers_bytes = 0;
    std::uint32_t body_bytes = 0;
    std::uint64_t check = 0;

    std::uint64_t bytes() const { return std::uint64_t{headers_bytes} + body_bytes; }
};
std::uint64_t response_check(const StoredResponse& response);

struct PackEntry {
    DoneRecord record;  // without its response
    std::optional<ResponsePlace> response{};
    // Only decode_pack_entry() sets these.
    bool forgotten = false;
    std::size_t bytes = 0;
    // Writing this word at the entry's offset forgets the key. No power failure tears an aligned word.
    std::uint64_t forgotten_check = 0;
};

inline constexpr std::size_t kPackWordBytes = 8;
inline constexpr std::size_t kPackEntryHeaderBytes = 32;
inline constexpr std::size_t kPackEntryBytesMax = kPackEntryHeaderBytes + kRecordOverheadMax;
inline constexpr unsigned kPackOffsetBits = 24;
inline constexpr std::uint64_t kPackFileBytesMax = kPackWordBytes << kPackOffsetBits;

// `keys` holds the file so far.
void append_pack_entry(std::string& keys, std::uint64_t pack_id, const PackEntry& entry);
// `bytes` begin at `offset` of the file. Returns nullopt for a damaged entry.
std::optional<PackEntry> decode_pack_entry(std::string_view bytes, std::uint64_t pack_id,
                                           std::uint64_t offset);

// An index finds entries by their key, by the operation that they hold, and by the key as its client sent it.
enum PackSection : std::uint8_t { kByKey, kByOperation, kByClientKey, kPackSections };
using IndexWords = std::vector<std::uint64_t>;

// The low kPackOffsetBits are zero.
std::uint64_t index_hash(std::uint64_t salt, PackSection section, std::string_view value);
// Returns the offsets of the entries with this hash, or of all entries, in ascending order.
std::vector<std::uint64_t> entry_offsets(const IndexWords& words, std::optional<std::uint64_t> hash);

struct PackSummary {
    static constexpr std::size_t kBytes = 12 * kPackWordBytes;

    std::uint64_t first_claim = 0;
    std::uint64_t last_claim = 0;
    std::uint64_t last_expiry = 0;
    std::uint64_t keys_bytes = 0;
    std::uint64_t responses_bytes = 0;
    std::array<std::uint64_t, kPackSections> words{};
    std::array<std::uint64_t, kPackSections> checks{};

    // With kPackSections this returns the size of the index file.
    std::uint64_t offset_of(PackSection section) const;
};

struct PackIndex {
    PackSummary summary;
    std::array<IndexWords, kPackSections> sections;

    void add(std::uint64_t salt, const PackEntry& entry, std::uint64_t offset);
    // Adds the sound entries of a file of keys. Returns false if the file is damaged.
    bool add_file(std::uint64_t salt, std::uint64_t pack_id, std::string_view keys);
    // Sorts the sections, completes the summary, and returns the file.
    std::string finish(std::uint64_t salt, std::uint64_t pack_id, std::uint64_t keys_bytes);
};

struct ArchiveHead {
    static constexpr std::size_t kBytes = 3 * kPackWordBytes;

    std::uint64_t salt = 0;
    // The wall clock is this far ahead of the archive's clock.
    std::int64_t offset_micros = 0;
};
std::string encode_archive_head(const ArchiveHead& head);

// These return nullopt for damaged bytes.
std::optional<PackSummary> decode_pack_summary(std::string_view bytes, std::uint64_t salt,
                                               std::uint64_t pack_id);
std::optional<IndexWords> decode_pack_section(std::string_view bytes, std::uint64_t check);
std::optional<ArchiveHead> decode_archive_head(std::string_view bytes);

}  // namespace outrider::idempotency
