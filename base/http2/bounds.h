// Enforces the limits on a client's HTTP/2 connection that nghttp2 does not provide. Pure: time is an
// argument. docs/http2.md has the table.
#pragma once

#include <array>
#include <bitset>
#include <cstdint>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

#include "base/http2/stream.h"
#include "base/time.h"

namespace outrider::http2 {

// Says what to do with a connection whose client exceeds a limit. An honest client can exceed one too, so the
// connection is first drained. Only a client that continues after the GOAWAY loses its streams.
enum class FloodAction : std::uint8_t { kNone, kDrain, kEnd };

// Reads the nine-byte header of each client frame, because nghttp2 does not report frames that it ignores.
//
// Frames that advance no request have a budget: a burst of 1,000, then 33 per second. Each useful frame
// allows 10 more, since Go's gRPC clients send a PING for each response. A client that uses up the budget is
// drained. If the client then sends another such burst, the connection ends.
class FrameMonitor {
  public:
    // Takes the connection's next bytes, starting with the preface. Returns a connection error that nghttp2
    // misses because it forgets closed streams and ignores priorities (RFC 9113 sections 5.1, 5.1.1 and 6.3).
    std::optional<ErrorCode> read(std::string_view bytes, Instant now);

    // Returns how many of the connection's next `bytes` to read() as one step (base/uv/fair_share.h). A step
    // ends right before the request that would exceed kRequestsPerStep. It is empty only if `bytes` is.
    std::size_t step_size(std::string_view bytes) const;
    static constexpr unsigned kRequestsPerStep = 8;

    // Returns the streams that the client has opened out of order since the last call. nghttp2 ignores them,
    // so the caller must refuse them.
    //
    // RFC 9113 section 5.1.1 demands a connection error. But haproxy 2.6 numbers a stream before its HEADERS
    // fit into a full send buffer, and that error would fail all requests on the connection. So only an id
    // below the connection's first one is an error.
    std::vector<std::uint32_t> take_late_streams() { return std::exchange(late_ids_, {}); }

    // Credits the budget, and returns what to do with the connection. `useful_frames` counts the HEADERS and
    // the non-empty DATA frames that both sides have sent since the last call.
    FloodAction evaluate(std::uint32_t useful_frames);

    // Returns when the unfinished header block began, if there is one.
    std::optional<Instant> head_began() const { return head_began_; }

  private:
    static constexpr std::int64_t kBurst = 1000;
    std::optional<ErrorCode> begin_frame(Instant now);
    std::optional<ErrorCode> use_id(std::uint32_t id);

    std::optional<Instant> head_began_;
    Instant refilled_{};
    std::int64_t budget_ = kBurst;
    std::uint32_t bytes_to_skip_ = 24;  // the preface, then each payload
    std::uint32_t first_id_ = 0;
    std::uint32_t highest_id_ = 0;

    // The client has most recently ended or reset the stream with this id.
    std::uint32_t ended_id_ = 0;

    // Bit N says that the client has used the Nth id before highest_id_.
    std::bitset<256> used_ids_;
    std::vector<std::uint32_t> late_ids_;

    std::array<std::uint8_t, 9> frame_header_{};
    std::uint8_t frame_header_size_ = 0;

    // The current frame completes a header block.
    bool head_ends_ = false;
};

// Counts how many of the last 1,000 streams were reset early (CVE-2023-44487, CVE-2025-8671).
class EarlyResets {
  public:
    // Records a new stream, and returns the number that identifies it in record().
    std::uint32_t opened() {
        reset_[opened_ % kStreams] = false;
        return opened_++;
    }

    // Records that a stream was reset early. Returns kDrain once half of the last 1,000 streams were reset.
    // From then on only newer streams count, and the result is kEnd after 1,000 resets of those.
    FloodAction record(std::uint32_t number);

  private:
    static constexpr std::uint32_t kStreams = 1000;
    std::bitset<kStreams> reset_;
    std::uint32_t opened_ = 0;

    // This is the number of the first stream that opened after record() returned kDrain.
    std::optional<std::uint32_t> drained_at_;

    std::uint32_t later_resets_ = 0;
};

// Enforces a minimum rate on a client that sends or reads a body, as HTTP/1.1 does (http::ServerLimits).
class RateMonitor {
  public:
    struct Rule {
        // The client may make no progress for this long. nullopt means no limit.
        std::optional<Duration> idle_max;

        // The rate is measured in windows. The first has this length, and later ones are 3/5 as long.
        Duration grace{};

        std::uint64_t rate_min = 0;  // bytes a second
    };

    // `bytes` counts all progress so far. Returns the time of the next check, or nullopt if the
    // client is too slow.
    std::optional<Instant> check(Instant now, std::uint64_t bytes, const Rule& rule);

    // Stops measuring. The next check() starts a new grace period.
    void suspend() { running_ = false; }

  private:
    Instant window_began_{};
    Instant progress_at_{};
    std::uint64_t window_base_ = 0;
    std::uint64_t bytes_ = 0;
    Duration window_{};
    bool running_ = false;
};

}  // namespace outrider::http2
