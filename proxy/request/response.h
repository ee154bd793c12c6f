// The interfaces between an exchange, the layers of its route, and the call. A layer passes a request to the
// next layer, and may store, share or replace the response:
//
//     Exchange <- LeaderLayer <- FilterLayer <- IdempotencyLayer <- BatchLayer <- ConcurrencyLayer <- Call
//
// The rule for lifetimes: an object on the request path is cancelled at once, and freed after the event.
//   * A sink may release its ResponseHandle at any time, also inside a call from that source.
//   * The release cancels the source. From then on its sink() ignores everything.
//   * The source's memory, and its Request, stay valid until the event ends (uv::Loop::defer_delete).
//   * So cancel() does all that others can observe: it stops timers, leaves lists, returns permits and
//     releases inner sources. A destructor only frees memory.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/http/message.h"
#include "base/ref.h"
#include "base/uv/loop.h"
#include "proxy/failure/problem.h"

namespace outrider::filters {
struct LocalResponse;
}

namespace outrider::proxy {

class Request;

struct Failed {
    Failure failure{};
    std::string detail{};  // empty: the default in problem.h
    std::optional<Duration> retry_after{};
    bool may_have_executed = false;  // request bytes were possibly sent
    std::optional<int> status{};     // overrides the default in problem.h
};

// How long the pieces of a body stay valid: until the current event ends, or only until the function returns.
enum class SliceLifetime : std::uint8_t { kEventEnd, kReturn };

// How far a request has come on its way to the upstream.
enum class Progress : std::uint8_t {
    kSending,  // also the initial state
    kWaiting,  // for an endpoint or connection
    kSent,     // completely written upstream
};

// True if an upstream that sends this final head may still want the rest of the request (RFC 9112
// section 9.5).
inline bool accepts_upload(const http::ResponseHead& head) {
    return head.status >= 200 && head.status < 300 && head.keep_alive;
}

// A sink receives one response: informational heads, one head, the body, and exactly one of on_end() and
// on_failed(). A failure may come before or after the head.
class ResponseSink {
  public:
    // Unlike the other functions, these four must not release the source.
    virtual void on_progress(Progress) {}
    // Returns why the call may not look for an endpoint now. A call asks its own sink at its start, and
    // whenever it leaves the cluster's queue.
    virtual std::optional<Failed> check_admission() { return {}; }
    // Reports that the request's time limit is known. Only a sink above a FilterLayer gets this call.
    virtual void on_filters_passed() {}
    // The response is complete, but its request is still being sent. Returns true if the sink has taken the
    // trailers, and supplies the rest of the request. on_end() follows in either case.
    virtual bool on_early_end(std::span<const http::Field>) { return false; }

    // A filter responds instead of an upstream. Only a sink above a FilterLayer gets this call.
    virtual void on_local_response(const filters::LocalResponse&) {}
    virtual void on_informational(http::ResponseHead& head) = 0;
    // With status 101 a tunnel begins: on_body() brings bytes until on_end().
    virtual void on_head(http::ResponseHead& head) = 0;
    virtual void on_body(std::span<const std::string_view> slices, SliceLifetime valid) = 0;
    virtual void on_end(std::span<const http::Field> trailers) = 0;
    virtual void on_failed(const Failed& failed) = 0;
    // The request has timed out after it was sent, and its client must get `failed`. The response goes on
    // until the sink releases the source. Only the sink of a request that owns a key gets this call.
    virtual void on_overdue(const Failed& /*failed*/) {}
    // True while the sink applies backpressure. Body bytes that still arrive are buffered in memory.
    virtual bool blocked() const = 0;
    // Returns the size limit for the next read of a large response.
    virtual std::size_t response_limit() const = 0;

  protected:
    ~ResponseSink() = default;
};

// A source delivers one response to one sink.
class ResponseSource : public uv::DeferredDeletable {
  public:
    // May deliver the whole response before it returns.
    virtual void start() = 0;
    virtual void read_disable() = 0;
    virtual void read_enable() = 0;
    // Signals the request's timeout. The sink gets on_overdue() or on_failed() at once, or on_failed() after
    // a store has recorded the failure.
    virtual void expire() = 0;

    // Returns a sink that ignores everything after a cancel or take_sink(). Do not keep the result.
    ResponseSink& sink() const { return sink_ != nullptr ? *sink_ : null_sink(); }
    bool has_sink() const { return sink_ != nullptr; }
    // Returns the sink for its last call.
    ResponseSink& take_sink() {
        ResponseSink& last = sink();
        sink_ = nullptr;
        return last;
    }

    struct Cancel {
        void operator()(ResponseSource* source) const {
            source->sink_ = nullptr;
            source->loop_.defer_delete(*source);
            source->cancel();
        }
    };

  protected:
    ResponseSource(uv::Loop& loop, ResponseSink& sink) : loop_(loop), sink_(&sink) {}
    uv::Loop& loop() const { return loop_; }

  private:
    // Called once, when the sink releases its handle before or after the end. A source that must go on moves
    // its owner_link() to WorkerContext::detached_requests(), and is then not freed.
    virtual void cancel() = 0;
    static ResponseSink& null_sink();

    uv::Loop& loop_;
    ResponseSink* sink_;
};
// The sink owns its source.
using ResponseHandle = std::unique_ptr<ResponseSource, ResponseSource::Cancel>;

// A layer implements one feature of a route. There is one object for each route, worker and configuration.
class Layer : public RefCounted {
  public:
    // The sink must release the result before it dies. Nothing is sent or delivered before start().
    virtual ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) = 0;
};

}  // namespace outrider::proxy
