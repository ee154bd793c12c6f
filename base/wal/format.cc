#include "base/wal/format.h"

#include <bit>
#include <cstring>

#include <fmt/format.h>
#include <xxhash.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/little_endian.h"

namespace outrider::wal {
namespace {

constexpr std::string_view kMagic("OUTRWAL\n", 8);
constexpr std::string_view kSuffix = ".wal";
constexpr std::size_t kIndexDigits = 20;
constexpr std::uint64_t kSectorBytes = 512;
constexpr std::uint32_t kLengthMask = 0xffffff;
constexpr unsigned kTypeShift = 24;

// These are the offsets of the fields in a segment's header. The checksum covers all bytes before it.
constexpr std::size_t kVersionAt = 8;
constexpr std::size_t kZeroAt = 12;
constexpr std::size_t kLogIdAt = 16;
constexpr std::size_t kSegmentIdAt = 24;
constexpr std::size_t kFirstIndexAt = 32;
constexpr std::size_t kSegmentCheckAt = 40;

// These are the offsets of the fields in a record's header. The header's own checksum is at offset 0.
constexpr std::size_t kTypeAndLengthAt = 4;
constexpr std::size_t kOrdinalAt = 8;
constexpr std::size_t kDurableAt = 12;
constexpr std::size_t kBodyCheckAt = 16;

std::uint64_t seed_at(const SegmentHeader& header, std::uint64_t offset) {
    return header.check + offset;
}

std::uint32_t header_check(const char* record, std::uint64_t seed) {
    return static_cast<std::uint32_t>(
        XXH3_64bits_withSeed(record + kTypeAndLengthAt, kRecordHeaderBytes - kTypeAndLengthAt, seed));
}

// Distinguishes a corrupted version field from an unknown version. Returns true if flipping one bit gives a
// known version for which the header's checksum matches.
bool has_flipped_version(const char* header, std::uint32_t version_max) {
    std::string restored(header, kSegmentCheckAt);
    for (std::uint32_t known = kFormatVersion; known <= version_max; ++known) {
        store_little<std::uint32_t>(&restored[kVersionAt], known);
        if (std::has_single_bit(load_little<std::uint32_t>(header + kVersionAt) ^ known) &&
            XXH3_64bits(restored.data(), restored.size()) ==
                load_little<std::uint64_t>(header + kSegmentCheckAt))
            return true;
    }
    return false;
}

}  // namespace

void encode(SegmentHeader& header, char* out) {
    std::memcpy(out, kMagic.data(), kMagic.size());
    store_little<std::uint32_t>(out + kVersionAt, header.version);
    store_little<std::uint32_t>(out + kZeroAt, 0);
    store_little<std::uint64_t>(out + kLogIdAt, header.log_id);
    store_little<std::uint64_t>(out + kSegmentIdAt, header.segment_id);
    store_little<std::uint64_t>(out + kFirstIndexAt, header.first_index.value);
    header.check = XXH3_64bits(out, kSegmentCheckAt);
    store_little<std::uint64_t>(out + kSegmentCheckAt, header.check);
}

Result<SegmentHeader> decode_segment_header(std::string_view segment, std::uint32_t version_max) {
    if (segment.size() < kSegmentHeaderBytes)
        return Error{"the segment header is truncated", Error::Code::kDamaged};
    const char* in = segment.data();
    if (segment.substr(0, kMagic.size()) != kMagic)
        return Error{"the file is not a write-ahead log segment", Error::Code::kDamaged};

    // Test the version first, because another version may compute its checksum differently.
    const auto version = load_little<std::uint32_t>(in + kVersionAt);
    if ((version < kFormatVersion || version > version_max) && !has_flipped_version(in, version_max)) {
        return Error{
            fmt::format("the segment has format version {}, but this version of Outrider reads version {}. "
                        "Start the version of Outrider that wrote the segment",
                        version, version_max)};
    }

    SegmentHeader header;
    header.version = version;
    header.log_id = load_little<std::uint64_t>(in + kLogIdAt);
    header.segment_id = load_little<std::uint64_t>(in + kSegmentIdAt);
    header.first_index.value = load_little<std::uint64_t>(in + kFirstIndexAt);
    header.check = load_little<std::uint64_t>(in + kSegmentCheckAt);
    if (header.check != XXH3_64bits(in, kSegmentCheckAt) || load_little<std::uint32_t>(in + kZeroAt) != 0)
        return Error{"the segment header has a checksum mismatch", Error::Code::kDamaged};
    return header;
}

std::optional<SegmentHeader> guess_segment_header(std::string_view segment, Index first_index) {
    if (segment.size() < kSegmentHeaderBytes) return std::nullopt;
    const char* in = segment.data();
    // The segment header's checksum seeds the checksums of the records, so it must be recovered. If the
    // damage hit only the other header fields, the stored checksum is right. If the damage hit only the
    // stored checksum, a recomputed one is right. Try both.
    for (const std::uint64_t check : {load_little<std::uint64_t>(in + kSegmentCheckAt),
                                      std::uint64_t{XXH3_64bits(in, kSegmentCheckAt)}}) {
        const SegmentHeader header{.first_index = first_index, .check = check};
        RecordView first;
        if (decode_record(header, segment, kSegmentHeaderBytes, 0, first) == RecordFault::kNone)
            return header;
    }
    return std::nullopt;
}

void encode(const SegmentHeader& segment, const RecordView& record, char* out) {
    require(record.payload.size() <= kPayloadBytesMax, "a payload keeps the format's bound");
    require(record.offset % kRecordAlignment == 0, "a record's offset is aligned");
    require(record.durable >= kSegmentHeaderBytes && record.durable <= record.offset,
            "`durable` lies between the segment's header and the record");

    const std::size_t total = record_bytes(record.payload.size());
    const std::size_t body = total - kRecordHeaderBytes;
    const std::uint64_t seed = seed_at(segment, record.offset);
    // Zero the padding by zeroing the record's last word. The payload then overwrites the rest of that word.
    if (body != 0) std::memset(out + total - kRecordAlignment, 0, kRecordAlignment);
    if (!record.payload.empty())
        std::memcpy(out + kRecordHeaderBytes, record.payload.data(), record.payload.size());

    const auto length = static_cast<std::uint32_t>(record.payload.size());
    store_little<std::uint32_t>(out + kTypeAndLengthAt, std::uint32_t{record.type} << kTypeShift | length);
    store_little<std::uint32_t>(out + kOrdinalAt, record.ordinal);
    store_little<std::uint32_t>(out + kDurableAt, record.durable);
    store_little<std::uint64_t>(out + kBodyCheckAt,
                                XXH3_64bits_withSeed(out + kRecordHeaderBytes, body, seed));
    store_little<std::uint32_t>(out, header_check(out, seed));
}

const char* to_string(RecordFault fault) {
    switch (fault) {
        case RecordFault::kNone:
            return "the record is intact";
        case RecordFault::kHeaderCut:
            return "the file ends within a record's header";
        case RecordFault::kHeaderCheck:
            return "a record header has a checksum mismatch";
        case RecordFault::kMisplaced:
            return "a record header has an invalid sequence number or offset";
        case RecordFault::kPayloadCut:
            return "the file ends within a record's payload";
        case RecordFault::kPayloadCheck:
            return "a record payload has a checksum mismatch";
    }
    return "";
}

RecordFault decode_record(const SegmentHeader& header, std::string_view segment, std::uint64_t offset,
                          std::uint32_t ordinal, RecordView& out) {
    require(offset % kRecordAlignment == 0 && offset <= segment.size(), "a record is read at its place");
    const std::size_t rest = segment.size() - offset;
    if (rest < kRecordHeaderBytes) return RecordFault::kHeaderCut;
    const char* in = segment.data() + offset;
    const std::uint64_t seed = seed_at(header, offset);
    if (load_little<std::uint32_t>(in) != header_check(in, seed)) return RecordFault::kHeaderCheck;

    const auto type_and_length = load_little<std::uint32_t>(in + kTypeAndLengthAt);
    out.offset = offset;
    out.ordinal = load_little<std::uint32_t>(in + kOrdinalAt);
    out.durable = load_little<std::uint32_t>(in + kDurableAt);
    out.type = static_cast<std::uint8_t>(type_and_length >> kTypeShift);
    if (out.ordinal != ordinal || out.durable < kSegmentHeaderBytes || out.durable > offset)
        return RecordFault::kMisplaced;

    const std::size_t length = type_and_length & kLengthMask;
    const std::size_t total = record_bytes(length);
    if (total > rest) return RecordFault::kPayloadCut;
    if (load_little<std::uint64_t>(in + kBodyCheckAt) !=
        XXH3_64bits_withSeed(in + kRecordHeaderBytes, total - kRecordHeaderBytes, seed))
        return RecordFault::kPayloadCheck;
    // Require zero padding, even though the checksum matches, so that each record has exactly one encoding.
    for (std::size_t i = kRecordHeaderBytes + length; i < total; ++i) {
        if (in[i] != 0) return RecordFault::kPayloadCheck;
    }
    out.payload = {in + kRecordHeaderBytes, length};
    return RecordFault::kNone;
}

std::optional<std::uint64_t> find_proof_of_durability(const SegmentHeader& header, std::string_view segment,
                                                      std::uint64_t suspect, std::uint32_t ordinal) {
    for (std::uint64_t at = suspect + kRecordAlignment; at + kRecordHeaderBytes <= segment.size();
         at += kRecordAlignment) {
        const char* in = segment.data() + at;
        const auto durable = load_little<std::uint32_t>(in + kDurableAt);
        if (durable <= suspect || durable > at) continue;
        if (load_little<std::uint32_t>(in + kOrdinalAt) <= ordinal) continue;
        if (load_little<std::uint32_t>(in) == header_check(in, seed_at(header, at))) return at;
    }
    return std::nullopt;
}

std::optional<RecordView> find_next_record(const SegmentHeader& header, std::string_view segment,
                                           std::uint64_t suspect, std::uint32_t ordinal) {
    for (std::uint64_t at = suspect + kRecordAlignment; at + kRecordHeaderBytes <= segment.size();
         at += kRecordAlignment) {
        const auto found = load_little<std::uint32_t>(segment.data() + at + kOrdinalAt);
        // Rule out an implausible ordinal cheaply. If this is a record, then `found - ordinal` records were
        // skipped, and at least their headers must fit into the bytes between `suspect` and `at`.
        if (found < ordinal || found - ordinal > (at - suspect) / kRecordHeaderBytes) continue;
        RecordView record;
        if (decode_record(header, segment, at, found, record) == RecordFault::kNone) return record;
    }
    return std::nullopt;
}

bool looks_torn(std::string_view segment, std::uint64_t offset, RecordFault fault) {
    if (fault == RecordFault::kHeaderCut || fault == RecordFault::kPayloadCut) return true;
    const std::uint32_t length =
        load_little<std::uint32_t>(segment.data() + offset + kTypeAndLengthAt) & kLengthMask;
    // A torn write leaves a sector of zeros, so look for one in the record. Exclude the payload's last word,
    // which is often zero anyway: a sector that contains only that word is not evidence of a torn write.
    const std::uint64_t end =
        offset +
        (fault == RecordFault::kPayloadCheck ? record_bytes(length) - kRecordAlignment : kRecordHeaderBytes);
    for (std::uint64_t at = offset, rest = 0; at < end; at += rest) {
        rest = kSectorBytes - at % kSectorBytes;
        if (segment.substr(at, rest).find_first_not_of('\0') == std::string_view::npos) return true;
    }
    return false;
}

std::string segment_name(Index first_index) {
    return fmt::format("{:0{}}{}", first_index.value, kIndexDigits, kSuffix);
}

std::optional<Index> parse_segment_name(std::string_view name) {
    if (name.size() != kIndexDigits + kSuffix.size() || !name.ends_with(kSuffix)) return std::nullopt;
    const auto index = parse_decimal(name.substr(0, kIndexDigits));
    if (!index) return std::nullopt;
    return Index{*index};
}

}  // namespace outrider::wal
