// Tracks one pipelined HTTP/1.1 connection to an upstream: the requests in flight, the owner of the next
// response, and what happens to the rest when the connection ends. The caller owns the socket, the
// requests and the timers. A pipeline belongs to one worker.
//
// A request is in flight from push() until its response or the connection ends. The rules follow RFC 9112
// sections 9.3 to 9.6:
//   * The caller pipelines only requests that it may send again (9.3.2).
//   * Responses match requests in order (9.3.2). A final response with nothing in flight, or to a request
//     that is wholly unsent, is a protocol error: the connection ends and the bytes are discarded.
//     Informational responses (1xx) belong to the front request and are not reported to this class. A 101
//     cannot occur, since upgrades are not pipelined.
//   * A response that begins before its request is fully sent (a 413 to a body) is delivered, and is the
//     last. The upstream might either read the rest of the body or parse that rest as a request.
//   * A response that closes the connection ("Connection: close", HTTP/1.0) is the last. The upstream
//     processes no later request (9.6), so later requests are handed back as soon as its headers arrive,
//     without waiting for its body.
//   * When the connection breaks, a request whose response has begun fails, since its client has seen a part.
//     The others are handed back. The caller never pipelines a request that it sends again (9.3.2).
//   * Later responses cannot overtake a stalled one (slow upstream or slow client). So the caller leaves the
//     connection to the stalled response, and the later requests are handed back (release_behind()).
//
// Real servers violate response ordering in two ways, either of which would give one client another client's
// response:
//   * Some discard a request that arrives together with another. Each connection must therefore first pass a
//     test (the "proof"): the server must respond to two requests that were sent in one write. Until then,
//     the connection writes only while nothing is in flight, so that a later response cannot take a discarded
//     request's place. A proof applies only to its own connection, because a deployment may change the
//     server.
//   * Some respond in the order in which their handlers finish. Only an echoed X-Request-Id shows that: a
//     response with the id of a later request ends the pipeline. With ResponseOrder::kTrusted, any other id
//     means nothing, since caches return old ids. With kVerified, the connection carries one request at a
//     time until a response has echoed its id. A response without the echo ends the pipeline, and is
//     delivered only if no other request was sent that it could belong to.
//
// Invariants
//   * Each pushed request exits exactly once. It gets its response, is dropped because its client has left,
//     is handed back for a resend, or fails.
//   * in_flight() is at most the depth.
//   * Nothing changes after ended().
// Each step is at most O(in flight).
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <optional>
#include <string_view>
#include <vector>

#include "base/time.h"

namespace outrider::proxy {

// The caller identifies each request by such an id, and never reuses an id on one pipeline.
enum class PipelineRequestId : std::uint64_t {};

// Holds the hash of an X-Request-Id.
enum class RequestTag : std::size_t { kNone };

// Returns kNone for an empty id.
RequestTag tag_of(std::string_view request_id);

// Says on whose behalf a request is sent. The requests in flight on one pipeline have equal users.
struct PipelineUser {
    std::uint64_t digest = 0;  // of credentials and certificate
    bool anonymous = true;     // no header carries credentials
    friend bool operator==(const PipelineUser&, const PipelineUser&) = default;
};

// Says whether a response must echo its request's id, or the upstream is known to respond in order.
enum class ResponseOrder : std::uint8_t { kVerified, kTrusted };

// Says why a pipeline ended.
enum class PipelineEnd : std::uint8_t {
    kBroke,          // unexpected reset or EOF
    kClosed,         // a response announced the close
    kIdle,           // normal: RFC 9112 section 9.5
    kHttp10,         // its last response was HTTP/1.0
    kUnsolicited,    // unrequested response, or extra bytes
    kEarlyResponse,  // response preceded the request's end
    kCanceled,       // drain, stall or timeout
    kProofFailed,    // second request lost or refused
    kProofLate,      // second request was only slow
    kReordered,      // a later request's response came
    kNoEcho,         // a response lacked its request's id
};

// Lists the requests that an ending pipeline leaves without a complete response, in their order.
struct Unfinished {
    std::vector<PipelineRequestId> resend;
    std::optional<PipelineRequestId> failed;  // its response had begun
};

class Pipeline {
  public:
    // `depth` is the highest number of requests in flight.
    Pipeline(std::size_t depth, ResponseOrder order) : depth_(depth), order_(order) {}

    enum class Refusal : std::uint8_t { kNone, kEnded, kFull };

    // Returns why no request can be pushed now, or kNone.
    Refusal refusal() const;

    // Returns how many requests the caller may send now, in one write. The others must wait.
    // `pair_bytes` is the size of the first two of these requests.
    std::size_t sendable(std::size_t pair_bytes) const;

    // A larger pair begins no proof. The server's read may end after 4 KiB. Even a server that discards would
    // then get the second request, or its tail, which a client can shape like a request.
    static constexpr std::size_t kProofBytesMax = 4000;

    // Returns true while the response to the proof's second request is due. The upstream may have discarded
    // that request.
    bool awaits_proof() const { return proof_ == Proof::kSecondDue && !responding_ && !end_; }

    // Appends a request that is or will be written. refusal() must be kNone.
    void push(PipelineRequestId id, RequestTag tag);

    // Returns true if a request in flight has this tag.
    bool carries(RequestTag tag) const;

    // These report that the request's first and last byte reached the kernel. Call each once, in order.
    void sending(PipelineRequestId id);
    void sent(PipelineRequestId id);

    // Reports that the client has gone. Returns true if the request was still unsent and is now removed: do
    // not write it. Otherwise its response will be dropped.
    bool cancel_request(PipelineRequestId id);

    struct ResponseHead {
        std::uint8_t version_minor = 1;
        bool keep_alive = true;  // false for close-delimited bodies too
        int status = 200;
        RequestTag tag = RequestTag::kNone;
    };
    struct Delivery {
        // Names the request that gets the response. Without a value the response is dropped, because its
        // client has left or the pipeline has ended.
        std::optional<PipelineRequestId> to;

        Unfinished unfinished;  // requests after a closing response
    };

    // Reports the head of a final response. The pipeline ends if that response cannot be the front request's.
    Delivery response_head(ResponseHead head);

    // Reports that the response is complete, and removes its request. This must follow response_head().
    Delivery response_end();

    // Ends the pipeline because the upstream has sent bytes that belong to no response.
    Unfinished extra_bytes() { return finish(PipelineEnd::kUnsolicited); }

    // Ends the pipeline because the connection was closed or reset.
    Unfinished broke();

    // Ends the pipeline at the caller's wish.
    Unfinished cancel() { return finish(PipelineEnd::kCanceled); }

    // Makes the front request's response the last, because it has stalled. Later requests are handed back.
    // If awaits_proof(), the front request is handed back too. The connection should then stay open, because
    // a late response tells a slow upstream from one that discards.
    Unfinished release_behind();

    // Returns the request whose response is next, or no value if nothing is in flight.
    std::optional<PipelineRequestId> front() const;

    std::size_t in_flight() const { return queue_.size(); }

    // Returns why the pipeline has ended, or no value while it is open.
    std::optional<PipelineEnd> ended() const { return end_; }

    // These count all complete responses, and those that had other sent requests behind them.
    std::uint64_t completed() const { return completed_; }
    std::uint64_t completed_pipelined() const { return completed_pipelined_; }

    // Counts the requests that exited without a response.
    std::uint64_t unfinished() const { return unfinished_; }

    // Returns true if two sent requests have ever been in flight at once.
    bool has_pipelined() const { return proof_ != Proof::kNotBegun; }

  private:
    enum class Stage : std::uint8_t { kUnsent, kSending, kSent };
    enum class Proof : std::uint8_t { kNotBegun, kFirstDue, kSecondDue, kPassed };
    struct Entry {
        PipelineRequestId id{};
        RequestTag tag{};
        Stage stage = Stage::kUnsent;
        bool abandoned = false;
    };
    Entry* find(PipelineRequestId id);
    // Works like front() on a queue that is not empty, but returns no value if that request's client has
    // left.
    std::optional<PipelineRequestId> front_client() const;
    Unfinished finish(PipelineEnd end);

    // Returns why the front request must not get this response, if there is a reason.
    std::optional<PipelineEnd> why_withheld(const ResponseHead& head) const;
    bool names_later_request(RequestTag tag) const;
    bool lacks_echo(const ResponseHead& head) const;

    // Hands back the requests from `first` on.
    void hand_back(std::size_t first, Unfinished& out);

    std::size_t depth_;
    ResponseOrder order_;
    std::deque<Entry> queue_;  // the front's response is next
    std::optional<PipelineEnd> end_;

    // If this is set, the pipeline ends for this reason after the front request's response.
    std::optional<PipelineEnd> last_response_;

    // Lists the requests that were sent and then handed back. The upstream may still respond to them.
    std::vector<RequestTag> handed_back_;

    Proof proof_ = Proof::kNotBegun;
    bool responding_ = false;
    std::uint64_t completed_ = 0;
    std::uint64_t completed_pipelined_ = 0;
    std::uint64_t unfinished_ = 0;
};

// Learns from how its pipelines end whether an upstream supports pipelining. Each worker has
// one per endpoint.
//
//   * HTTP/1.0, an unsolicited response, a missing echo, and a proof that fails or stalls make the upstream
//     unfit at once.
//   * So do kEndsMax consecutive pipelines with fewer than kResponsesMin responses, each closed by a response
//     or broken with at least two requests in flight. (A break with one request says nothing about
//     pipelining.) Ends within kSameEvent of a counted end are ignored, since one restart may cause them all.
//   * A pipeline that completes kResponsesMin responses with requests behind them makes the upstream fit.
//     So does the late response to a stalled proof.
// An unfit upstream gets pooled connections. After kRetryAfter one pipeline may try again; the delay
// doubles with each failure, up to kRetryAfterMax.
class PipelineSupport {
  public:
    static constexpr std::uint32_t kEndsMax = 3;
    static constexpr std::uint64_t kResponsesMin = 8;
    static constexpr Duration kSameEvent = std::chrono::milliseconds(100);
    static constexpr Duration kRetryAfter = std::chrono::minutes(5);
    static constexpr Duration kRetryAfterMax = std::chrono::hours(1);

    // Names the reasons against pipelining; to_text() explains each.
    enum class Unfit : std::uint8_t { kHttp10, kUnsolicited, kCloses, kBreaks, kDiscards, kNoEcho };

    // Returns false while requests must take pooled connections, which carry one request at a time.
    bool can_pipeline(Instant now) const { return !unfit_ || now >= retry_at_; }

    // Marks the upstream as fit. Call this once for each pipeline, when its
    // completed_pipelined() reaches kResponsesMin.
    void mark_fit();

    // Reports the end of a pipeline. Returns a reason if this end makes the upstream unfit; the caller logs
    // and counts that reason.
    std::optional<Unfit> ended(const Pipeline& pipeline, Instant now);

    // Reports a stall. The result is that of ended().
    std::optional<Unfit> stalled(const Pipeline& pipeline, Instant now);

    // Returns the last reason against pipelining. The reason stays until mark_fit(), even while a new
    // try is allowed.
    std::optional<Unfit> unfit() const { return unfit_; }

  private:
    Unfit mark_unfit(Unfit reason, Instant now);

    std::uint32_t short_pipelines_ = 0;
    Instant last_end_{};
    std::optional<Unfit> unfit_;
    Instant retry_at_{};
    Duration retry_after_ = kRetryAfter;
};

// Returns the end of a log sentence: "… falls back to pooled connections: it responds in HTTP/1.0".
std::string_view to_text(PipelineSupport::Unfit unfit);

}  // namespace outrider::proxy
