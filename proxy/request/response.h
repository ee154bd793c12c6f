// The interfaces between an exchange, the layers of its route, and the call. A layer asks the next one for a response, and may
// keep, share or replace what comes back:
//
//     Exchange (sink) <- KeyedLayer <- SharedLayer <- BatchLayer <- Call (source)
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>

#include "base/http/message.h"
#include "base/ref.h"
#include "proxy/request/problem.h"

namespace outrider::proxy {

class Request;

struct Failed {
    Failure failure{};
    std::string detail{};            // empty: what problem.h says of the failure
    Duration retry_after{};          // 0 = not known
    bool may_have_executed = false;  // a byte of the request may have left
};

// How long the pieces of a body stay valid: until the current event ends, or only until the function returns.
enum class Until : std::uint8_t { kEventEnd, kReturn };

// How far a request has come on its way to the upstream.
enum class Progress : std::uint8_t {
    kSending,  // also the state before any report
    kWaiting,  // for an endpoint or a connection
    kSent,     // the upstream's connection took all
};

// A sink hears one response: informational heads, one head, its body, and exactly one of on_end() and on_failed(). A failure may
// come before the head or after it.
//
// A sink may let go of its source inside each of these functions, which may delete the source. So a source calls them last, or
// keeps itself alive meanwhile.
class ResponseSink {
  public:
    // Unlike the other functions, this one must not let go of the source.
    virtual void on_progress(Progress) {}
    virtual void on_informational(http::ResponseHead& head) = 0;
    // With status 101 a tunnel begins: on_body() brings bytes until on_end().
    virtual void on_head(http::ResponseHead& head) = 0;
    virtual void on_body(std::span<const std::string_view> slices, Until valid) = 0;
    virtual void on_end(std::span<const http::Field> trailers) = 0;
    virtual void on_failed(const Failed& failed) = 0;
    // True while the sink takes no more. Body bytes that come all the same are kept in memory.
    virtual bool blocked() const = 0;
    // How much the next read of a large response may bring.
    virtual std::size_t response_limit() const = 0;

  protected:
    ~ResponseSink() = default;
};

// A source tells one response to one sink.
class ResponseSource {
  public:
    // May tell the sink everything before it returns.
    virtual void start() = 0;
    virtual void pause() = 0;
    virtual void resume() = 0;
    // The request's time is over. The sink hears on_failed() at once, or after a store has heard of the failure.
    virtual void expire() = 0;

    struct Leave {
        void operator()(ResponseSource* source) const { source->leave(); }
    };

  protected:
    virtual ~ResponseSource() = default;

  private:
    // The sink lets go, after the end or before it. Called once. The source deletes itself: now, or later if a store or another
    // sink still needs it.
    virtual void leave() = 0;
};
// The sink owns its source.
using Pending = std::unique_ptr<ResponseSource, ResponseSource::Leave>;

// A layer is one thing that a route does with its requests. There is one object for each route, worker and configuration.
class Layer : public RefCounted {
  public:
    // The sink must outlive the source that this returns. Nothing happens before start().
    virtual Pending ask(const Ref<Request>& request, ResponseSink& sink) = 0;
};

}  // namespace outrider::proxy
