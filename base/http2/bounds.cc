#include "base/http2/bounds.h"

#include <algorithm>

#include <nghttp2/nghttp2.h>

namespace outrider::http2 {

namespace {
constexpr Duration kFrameInterval = Duration(std::chrono::seconds(1)) / 33;
constexpr std::int64_t kUsefulFrameCredit = 10;

// Caps the budget for frames that advance no request (see FrameMonitor in bounds.h). Useful frames add credit
// to that budget, so without a cap, a day of normal traffic would build up enough credit for a flood. The cap
// is high, because a client may acknowledge a long run of DATA frames late and all at once.
constexpr std::int64_t kBudgetMax = 100'000;
constexpr std::uint32_t kPaddingMax = 256;

std::uint32_t big_endian(const std::uint8_t* at) {
    return std::uint32_t{at[0]} << 24 | std::uint32_t{at[1]} << 16 | std::uint32_t{at[2]} << 8 | at[3];
}
}  // namespace

std::optional<ErrorCode> FrameMonitor::read(std::string_view bytes, Instant now) {
    const std::int64_t earned = (now - refilled_) / kFrameInterval;
    refilled_ += earned * kFrameInterval;
    if (budget_ < kBurst) budget_ = std::min(kBurst, budget_ + earned);
    for (;;) {
        const std::size_t skipped = std::min<std::size_t>(bytes_to_skip_, bytes.size());
        bytes_to_skip_ -= static_cast<std::uint32_t>(skipped);
        bytes.remove_prefix(skipped);
        if (bytes_to_skip_ == 0 && head_ends_) head_began_.reset();
        const std::size_t taken = std::min(frame_header_.size() - frame_header_size_, bytes.size());
        std::copy_n(bytes.begin(), taken, frame_header_.begin() + frame_header_size_);
        frame_header_size_ = static_cast<std::uint8_t>(frame_header_size_ + taken);
        bytes.remove_prefix(taken);
        if (frame_header_size_ < frame_header_.size()) return std::nullopt;
        frame_header_size_ = 0;
        if (const auto error = begin_frame(now)) return error;
    }
}

std::size_t FrameMonitor::step_size(std::string_view bytes) const {
    // If the last read ended inside a frame header, the frame's length is unknown. Make the rest of that
    // header a step of its own.
    if (frame_header_size_ != 0) return std::min(bytes.size(), frame_header_.size() - frame_header_size_);

    unsigned streams = 0;
    std::uint32_t previous_id = 0;
    std::size_t offset = bytes_to_skip_;
    while (offset + frame_header_.size() <= bytes.size()) {
        const auto* const header = reinterpret_cast<const std::uint8_t*>(bytes.data() + offset);

        // A request and its trailers stay in one step, so that invalid trailers keep the request from
        // starting.
        if (header[3] == NGHTTP2_HEADERS) {
            const std::uint32_t id = big_endian(header + 5);
            if (id != previous_id) ++streams;
            previous_id = id;
            if (streams > kRequestsPerStep) return offset;
        }
        offset += frame_header_.size() + (big_endian(header) >> 8);
    }
    return bytes.size();
}

// Interprets a frame's header (RFC 9113 section 4.1). It has three bytes of length, one of type, one of
// flags, and four of stream id.
std::optional<ErrorCode> FrameMonitor::begin_frame(Instant now) {
    bytes_to_skip_ = big_endian(frame_header_.data()) >> 8;
    const std::uint8_t type = frame_header_[3];
    const auto has = [&](std::uint8_t flag) { return (frame_header_[4] & flag) != 0; };
    const std::uint32_t id = big_endian(frame_header_.data() + 5) & INT32_MAX;

    // A frame with body bytes costs no budget, even on a stream that we have reset. The client may not know
    // of that reset yet.
    const bool carries_body =
        type == NGHTTP2_DATA && bytes_to_skip_ > (has(NGHTTP2_FLAG_PADDED) ? kPaddingMax : 0);
    if (!carries_body) --budget_;

    head_ends_ = (type == NGHTTP2_HEADERS || type == NGHTTP2_CONTINUATION) && has(NGHTTP2_FLAG_END_HEADERS);
    if (type == NGHTTP2_PRIORITY && id == 0) return ErrorCode::kProtocol;
    // Leave two cases to nghttp2: frames inside a header block, and frames with an even stream id, which no
    // client stream has.
    if (head_began_ || id % 2 == 0) return std::nullopt;
    if (type == NGHTTP2_RST_STREAM) ended_id_ = id;
    if (type != NGHTTP2_HEADERS && type != NGHTTP2_DATA) return std::nullopt;
    if (id == ended_id_) return ErrorCode::kStreamClosed;
    if (has(NGHTTP2_FLAG_END_STREAM)) ended_id_ = id;
    if (type == NGHTTP2_DATA) return std::nullopt;
    head_began_ = now;
    return use_id(id);
}

std::optional<ErrorCode> FrameMonitor::use_id(std::uint32_t id) {
    if (first_id_ == 0) first_id_ = id;
    if (id < first_id_) return ErrorCode::kProtocol;
    if (id > highest_id_) {
        used_ids_ <<= (id - highest_id_) / 2;
        used_ids_[0] = true;
        highest_id_ = id;
        return std::nullopt;
    }

    // HEADERS with an older stream id are either trailers or a request that was opened out of order. Refuse
    // the stream only if its id was never used. A refusal tells the client that it can safely retry, but a
    // request that is sending trailers may already have been executed.
    const std::uint32_t age = (highest_id_ - id) / 2;
    if (age < used_ids_.size() && !used_ids_[age]) {
        used_ids_[age] = true;
        late_ids_.push_back(id);
    }
    return std::nullopt;
}

FloodAction FrameMonitor::evaluate(std::uint32_t useful_frames) {
    budget_ = std::min(kBudgetMax, budget_ + useful_frames * kUsefulFrameCredit);
    if (budget_ >= 0) return FloodAction::kNone;
    return budget_ >= -kBurst ? FloodAction::kDrain : FloodAction::kEnd;
}

FloodAction EarlyResets::record(std::uint32_t number) {
    if (drained_at_) {
        if (number >= *drained_at_) ++later_resets_;
        return later_resets_ < kStreams ? FloodAction::kDrain : FloodAction::kEnd;
    }

    if (opened_ - number <= kStreams) reset_[number % kStreams] = true;
    if (reset_.count() < kStreams / 2) return FloodAction::kNone;
    drained_at_ = opened_;
    return FloodAction::kDrain;
}

std::optional<Instant> RateMonitor::check(Instant now, std::uint64_t bytes, const Rule& rule) {
    if (!running_ || bytes != bytes_) progress_at_ = now;
    bytes_ = bytes;
    if (!running_ || now >= window_began_ + window_) {
        const std::uint64_t bytes_min = rule.rate_min * static_cast<std::uint64_t>(millis_of(window_)) / 1000;
        if (running_ && bytes - window_base_ < bytes_min) return std::nullopt;
        window_ = running_ ? rule.grace * 3 / 5 : rule.grace;
        window_began_ = now;
        window_base_ = bytes;
        running_ = true;
    }

    const Instant silent_at = rule.idle_max ? progress_at_ + *rule.idle_max : Instant::max();
    if (now >= silent_at) return std::nullopt;
    return std::min(silent_at, window_began_ + window_);
}

}  // namespace outrider::http2
