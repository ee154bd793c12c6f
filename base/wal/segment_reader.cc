#include "base/wal/segment_reader.h"

#include <algorithm>
#include <cstring>

namespace outrider::wal {
namespace {

bool all_zero(std::string_view bytes) {
    // All bytes are zero if the first is, and each byte equals the next. memcmp() is faster than a loop.
    return bytes.empty() ||
           (bytes[0] == 0 && std::memcmp(bytes.data(), bytes.data() + 1, bytes.size() - 1) == 0);
}

}  // namespace

std::uint32_t records_at_most(std::string_view bytes) {
    return static_cast<std::uint32_t>((bytes.find_last_not_of('\0') + 1) / kRecordHeaderBytes + 1);
}

SegmentReader::Step SegmentReader::next() {
    Step step;
    const RecordFault fault = decode_record(header_, segment_, offset_, ordinal_, step.record);
    if (fault != RecordFault::kNone) [[unlikely]]
        return end_of_records(fault);

    step.kind = Kind::kRecord;
    step.offset = offset_;
    offset_ += record_bytes(step.record.payload.size());
    ++ordinal_;
    proven_durable_ = std::max<std::uint64_t>(proven_durable_, step.record.durable);
    return step;
}

std::uint32_t SegmentReader::skip_damage() {
    const std::uint32_t before = ordinal_;
    if (const std::optional<RecordView> found = find_next_record(header_, segment_, offset_, ordinal_)) {
        offset_ = found->offset;
        ordinal_ = found->ordinal;
    } else {
        ordinal_ += records_at_most(segment_.substr(offset_));
        segment_ = segment_.substr(0, offset_);
    }
    // From now on, read this segment as if another one followed it. Recovery never truncates a damaged
    // segment, but starts a new segment after it. Only the last segment may have a torn tail, so the next
    // open() will count a torn tail in this segment as damage. This read must reach the same result.
    last_ = false;
    return ordinal_ - before;
}

SegmentReader::Step SegmentReader::end_of_records(RecordFault fault) const {
    Step step;
    step.offset = offset_;
    if (all_zero(segment_.substr(offset_))) return step;
    step.fault = fault;
    if (!last_) {
        step.kind = Kind::kCorrupt;
        return step;
    }

    const auto proof = find_proof_of_durability(header_, segment_, offset_, ordinal_);
    const bool corrupt = proof || (skips_damage_ && (!looks_torn(segment_, offset_, fault) ||
                                                     find_next_record(header_, segment_, offset_, ordinal_)));
    step.kind = corrupt ? Kind::kCorrupt : Kind::kTorn;
    step.proof = proof.value_or(0);
    return step;
}

}  // namespace outrider::wal
