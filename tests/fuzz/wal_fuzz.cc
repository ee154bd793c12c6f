// Reads the input as a segment of the write-ahead log. The offsets in this file follow base/wal/format.h.
//
// Properties:
//   * Nothing is read outside of the segment.
//   * A delivered record has valid checksums (by a second implementation), and encodes to the same bytes.
//   * Records are contiguous.
//   * After truncation at the reported offset, the segment reads cleanly and has the same records.
//   * The existence of a later segment never makes damage look like the end of the log.
//   * Skipping damage terminates, delivers only valid records in order, and loses none before the damage.
//
// In the first byte, bit 0 marks the log's last segment. Bit 1 repairs the header's checksum, and bit 2
// repairs the records' checksums, so that the fuzzer gets past them. The segment follows.
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include <xxhash.h>

#include "base/check.h"
#include "base/wal/format.h"
#include "base/wal/segment_reader.h"

namespace {
using namespace outrider;
using namespace outrider::wal;

using Kind = SegmentReader::Kind;

// The input's first byte has these bits.
constexpr unsigned kLastSegmentBit = 0x01;
constexpr unsigned kRepairHeaderBit = 0x02;
constexpr unsigned kRepairRecordsBit = 0x04;

template <typename T>
T at(const std::string& bytes, std::size_t offset) {
    T value;
    std::memcpy(&value, bytes.data() + offset, sizeof value);  // on little-endian machines
    return value;
}

template <typename T>
void put(std::string& bytes, std::size_t offset, T value) {
    std::memcpy(bytes.data() + offset, &value, sizeof value);
}

void repair_header(std::string& bytes) {
    if (bytes.size() < kSegmentHeaderBytes) return;
    bytes.replace(0, 16, std::string_view("OUTRWAL\n\1\0\0\0\0\0\0\0", 16));
    put<std::uint64_t>(bytes, 40, XXH3_64bits(bytes.data(), 40));
}

// Gives each record valid checksums, until a record's length leads beyond the segment.
void repair_records(std::string& bytes) {
    if (bytes.size() < kSegmentHeaderBytes) return;
    const auto header = at<std::uint64_t>(bytes, 40);
    std::size_t offset = kSegmentHeaderBytes;
    for (int i = 0; i < 64 && bytes.size() - offset >= kRecordHeaderBytes; ++i) {
        const std::size_t length = at<std::uint32_t>(bytes, offset + 4) & 0xffff;  // larger ones rarely fit
        put<std::uint16_t>(bytes, offset + 4, static_cast<std::uint16_t>(length));
        bytes[offset + 6] = 0;
        const std::size_t total = record_bytes(length);
        if (total > bytes.size() - offset) break;
        const std::uint64_t seed = header + offset;
        put<std::uint64_t>(bytes, offset + 16,
                           XXH3_64bits_withSeed(bytes.data() + offset + 24, total - 24, seed));
        put<std::uint32_t>(
            bytes, offset,
            static_cast<std::uint32_t>(XXH3_64bits_withSeed(bytes.data() + offset + 4, 20, seed)));
        offset += total;
    }
}

void check_record(const SegmentHeader& header, const RecordView& record, const std::string& bytes) {
    const std::size_t total = record_bytes(record.payload.size());
    require(record.offset + total <= bytes.size(), "a record lies within its segment");
    const std::uint64_t seed = header.check + record.offset;
    const char* raw = bytes.data() + record.offset;
    require(at<std::uint64_t>(bytes, record.offset + 16) == XXH3_64bits_withSeed(raw + 24, total - 24, seed),
            "a delivered payload has its check right");
    require(at<std::uint32_t>(bytes, record.offset) ==
                static_cast<std::uint32_t>(XXH3_64bits_withSeed(raw + 4, 20, seed)),
            "a delivered header has its check right");
    std::string again(total, '\x5a');
    encode(header, record, again.data());
    require(again == std::string_view(raw, total), "a record is written again as the same bytes");
}

struct Reading {
    std::vector<std::uint64_t> offsets;
    SegmentReader::Step end;
};

Reading read(const SegmentHeader& header, const std::string& bytes, bool last) {
    const std::unique_ptr<char[]> exact(new char[bytes.size()]);  // exact size, for the sanitizer
    std::memcpy(exact.get(), bytes.data(), bytes.size());
    SegmentReader reader(header, {exact.get(), bytes.size()}, last);
    Reading out;
    std::uint64_t next = kSegmentHeaderBytes;
    for (out.end = reader.next(); out.end.kind == Kind::kRecord; out.end = reader.next()) {
        const RecordView& record = out.end.record;
        require(record.offset == next && out.end.offset == next, "records lie one behind the other");
        require(record.ordinal == out.offsets.size(), "ordinals count");
        check_record(header, record, bytes);
        next += record_bytes(record.payload.size());
        out.offsets.push_back(record.offset);
    }
    require(out.end.offset == next, "the end lies behind the last record");
    require(reader.proven_durable() <= next, "only what was read is durable");
    return out;
}

void read_around_damage(const SegmentHeader& header, const std::string& bytes, bool last, std::size_t sound) {
    SegmentReader reader(header, bytes, last, /*skips_damage=*/true);
    std::size_t records = 0;
    std::uint64_t next = kSegmentHeaderBytes;
    for (auto step = reader.next(); step.kind == Kind::kRecord || step.kind == Kind::kCorrupt;
         step = reader.next()) {
        require(step.offset >= next, "the reader only moves forward");
        next = step.offset + 1;
        if (step.kind == Kind::kCorrupt) {
            reader.skip_damage();
            continue;
        }
        check_record(header, step.record, bytes);
        ++records;
    }
    require(records >= sound, "the records before the damage are delivered");
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    if (size == 0) return 0;
    const bool last = (data[0] & kLastSegmentBit) != 0;
    std::string bytes(reinterpret_cast<const char*>(data) + 1, size - 1);
    if ((data[0] & kRepairHeaderBit) != 0) repair_header(bytes);
    if ((data[0] & kRepairRecordsBit) != 0) repair_records(bytes);

    const auto header = decode_segment_header(bytes);
    if (!header) {
        require(!header.error().message.empty(), "a refusal has a reason");
        if (const auto guessed = guess_segment_header(bytes, {1}))
            read_around_damage(*guessed, bytes, last, 1);
        return 0;
    }
    std::string again(kSegmentHeaderBytes, '\0');
    SegmentHeader copy = *header;
    encode(copy, again.data());
    require(again == std::string_view(bytes).substr(0, kSegmentHeaderBytes),
            "a header is written again as the same bytes");

    const Reading reading = read(*header, bytes, last);
    read_around_damage(*header, bytes, last, reading.offsets.size());
    const Reading other = read(*header, bytes, !last);
    require(reading.offsets == other.offsets, "the records do not depend on what follows the segment");
    require((reading.end.kind == Kind::kEnd) == (other.end.kind == Kind::kEnd),
            "a clean end is one in every segment");
    require(last || reading.end.kind != Kind::kTorn, "only the last segment can be torn");
    if (reading.end.kind == Kind::kCorrupt && last)
        require(reading.end.proof > reading.end.offset, "damage has a proof behind it");
    if (reading.end.kind == Kind::kCorrupt) return 0;
    bytes.resize(reading.end.offset);
    const Reading cut = read(*header, bytes, last);
    require(cut.end.kind == Kind::kEnd && cut.offsets == reading.offsets, "what is cut reads clean");
    return 0;
}
