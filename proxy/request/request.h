// A request: its head and what the filters made of it, its body, and the facts for its access-log line. The exchange, the
// layers and the call share this one object by count. The line is written when nobody needs the request any more.
//
// Invariant: a request keeps the configuration under which it began. Nothing that it needs comes from a newer one.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/arena.h"
#include "base/http/grpc.h"
#include "base/http/server_stream.h"
#include "base/ref.h"
#include "filters/filter.h"
#include "proxy/leadership/gate.h"
#include "proxy/snapshot.h"
#include "proxy/upstream/downstream.h"

namespace outrider::proxy {

class Endpoint;
class Worker;
struct WorkerSnapshot;

// A request's body between its client, who sends it once, and the attempts, which may need it again.
//
// Invariant: a piece goes to the reader at once, or the body keeps it and pauses the client. While another attempt may
// follow, the body also keeps a copy of what was sent, up to a bound.
class RequestBody {
  public:
    // Takes the client's pieces as they come.
    class Reader {
      public:
        // The slices stay valid until the current event ends.
        virtual void on_request_body(std::span<const std::string_view> slices) = 0;
        virtual void on_request_end() = 0;
        // How much the next read of a large body may bring.
        virtual std::size_t request_limit() const { return uv::TcpStream::kRead; }

      protected:
        ~Reader() = default;
    };

    // The client's side.
    void open(http::ServerStream& client) {
        client_ = &client;
        complete_ = client.request_complete();
    }
    void close() { client_ = nullptr; }
    void write(std::span<const std::string_view> slices);
    void end(std::span<const http::Field> trailers, Arena& arena, const config::RouteSettings* route);
    std::size_t limit() const { return reader_ != nullptr ? reader_->request_limit() : uv::TcpStream::kRead; }

    // The reader's side. Without a reader, the body keeps what comes and pauses the client.
    void read_by(Reader* reader) { reader_ = reader; }
    bool complete() const { return complete_; }
    void pause() {
        if (!complete_ && client_ != nullptr) client_->pause_request();
    }
    void resume() {
        if (!complete_ && client_ != nullptr) client_->resume_request();
    }
    std::span<const http::Field> trailers() const { return trailers_; }

    // The bytes that were not sent yet, and those that are kept for another attempt.
    std::string_view text() const { return text_; }
    std::size_t size() const { return text_.size(); }
    // Appends to text().
    void append(std::span<const std::string_view> slices) {
        for (const std::string_view s : slices)
            text_.append(s);
    }
    // Puts another whole body in place of the client's: that of a batch.
    void replace(std::string text) {
        text_ = std::move(text);
        complete_ = true;
    }

    // Another attempt may follow: a body of up to `bytes` is kept when it is sent.
    void keep_up_to(std::size_t bytes) { keep_max_ = bytes; }
    bool kept() const { return keep_max_ != 0; }
    // text() has been sent.
    void sent_text() {
        if (text_.size() > keep_max_) lose();
    }
    // `slices` have been sent.
    void sent(std::span<const std::string_view> slices) {
        std::size_t total = text_.size();
        for (const std::string_view s : slices)
            total += s.size();
        total > keep_max_ ? lose() : append(slices);
    }
    // No other attempt follows, so what was sent is not needed any more.
    void forget() {
        keep_max_ = 0;
        if (complete_) std::string().swap(text_);
    }
    // Some bytes were sent and not kept, so no other attempt can send this body.
    bool gone() const { return gone_; }

    // The upstream gets nothing of what still comes from the client.
    void drop() { dropped_ = true; }
    // Another call sends the request after all, of which nothing has left.
    void take_up() { dropped_ = false; }
    bool dropped() const { return dropped_; }
    // After a 101 the client's bytes come like a body, until it closes its direction.
    void begin_tunnel() { complete_ = false; }

    void clear();

  private:
    void lose() {
        keep_max_ = 0;
        gone_ = true;
        std::string().swap(text_);
    }

    http::ServerStream* client_ = nullptr;
    Reader* reader_ = nullptr;
    std::vector<http::Field> trailers_;
    std::string text_;
    std::size_t keep_max_ = 0;
    bool complete_ = false;
    bool gone_ = false;
    bool dropped_ = false;
};

// What its client saw of a request.
struct SeenByClient {
    int status = 0;  // 0: it did not get a whole response
    int head_status = 0;
    std::uint64_t bytes_in = 0;
    std::uint64_t bytes_out = 0;
    Duration took{};
};

class Request final : public RefCounted {
  public:
    explicit Request(Worker& worker);
    ~Request() override;

    Ref<WorkerSnapshot> configuration;
    const ListenerEntry* listener = nullptr;
    const RouteEntry* route = nullptr;  // null: none matched
    Ref<Downstream> downstream;         // null for a batch
    filters::Context context;
    std::string_view own_error;  // a literal; empty unless outrider itself failed the request
    Arena arena;
    RequestBody body;
    Instant began{};  // when its exchange started work

    // True for a request with an idempotency key, and for a batch. Only [route.retry] and [route.hedge] send
    // it again. It takes only a connection that is surely open. It is never sent after `lease_end`, when the
    // store may let another request with the same key go.
    bool careful = false;
    std::optional<bool> repeatable;  // unset: its method decides
    Instant lease_end = Instant::max();
    // An attempt may have been executed: a byte of it has left, and no response has said otherwise.
    bool sent = false;
    // The same is true for an attempt other than the one whose response was accepted.
    bool other_attempt_sent = false;
    std::uint32_t part = 0;  // of a guarded route: the request's partition, an index into route->gates
    LeadPass pass;           // of a guarded route: this process leads
    // Of a guarded route: this process does not lead, and its application answers this read if it has this position.
    std::optional<leadership::Position> needed;
    bool of_member = false;        // a question of another member, which is neither counted nor logged
    Ref<RefCounted> stream_place;  // see ServerStream::keep_place()

    // For the access log.
    Ref<Endpoint> endpoint;  // the last tried, or answering
    std::uint32_t attempts = 0;
    Duration upstream_time{-1};  // from the answering attempt's begin until the response's head
    // The result of a gRPC call, and the status of HTTP as which it counts. No value: it has none yet.
    struct GrpcResult {
        grpc::Code code;
        int status;
    };
    std::optional<GrpcResult> grpc_result;
    std::optional<SeenByClient> client;  // set when its exchange ends; a batch has none

    http::RequestHead& head() { return *context.request; }
    const http::RequestHead& head() const { return *context.request; }
    const config::ClusterSettings& cluster() const;
    // The protocol in which the request goes to a cluster. gRPC needs HTTP/2, and an upgrade needs HTTP/1.1.
    config::Protocol protocol(const config::ClusterSettings& to) const {
        return context.grpc     ? config::Protocol::kHttp2
               : head().upgrade ? config::Protocol::kHttp1
                                : to.protocol;
    }
    Duration read_timeout(const config::ClusterSettings& to) const {
        return context.may_be_silent() && !to.read_timeout_given ? Duration(0) : to.read_timeout;
    }
    // Of a guarded route, and of one that forwards.
    Gate& gate() const { return *route->gates[part]; }
    // The counters of the route's policies. The request must have a route.
    const PolicyCells& policy_cells() const;
    // The time until the response must have ended. No value: no limit.
    std::optional<Duration> time_left(Instant now) const {
        if (!context.time_left) return {};
        return *context.time_left - (now - began);
    }
    // A gRPC server ends a call at the deadline that we sent, perhaps just before our own timer does. Servers round to milliseconds.
    bool at_grpc_deadline(Instant now) const {
        return context.grpc && time_left(now).value_or(Duration::max()) < std::chrono::milliseconds(2);
    }
    // The request has claimed an idempotency key, or is a batch with such a request.
    bool owns_key() const { return lease_end != Instant::max(); }
    // True if the route's not_executed lists this response. The route must have [route.idempotency].
    bool not_executed(int status, bool retry_after, std::optional<grpc::Code> code) const;
    bool only_reads() const { return route->settings->safe || http::is_safe(head().method); }
    // Upgrades are never repeated: we cannot know what the tunnel does.
    bool safe_to_repeat() const {
        return !head().upgrade && repeatable.value_or(http::is_idempotent(head().method));
    }

    // Counts `bytes` of memory against the shared bound, until the request gives them back or ends. False:
    // the bound is reached, and nothing was counted.
    bool reserve_bytes(std::size_t bytes);
    void release_bytes(std::size_t bytes);
    std::size_t reserved_bytes() const { return reserved_; }
    // Copies head, route and deadline. The texts that filters added are not copied, so `other` must outlive this request.
    void copy_head(const Request& other);

    // An exchange that ends before its request moves the head into these.
    http::RequestHead& own_head() { return head_; }
    http::HeadStorage& own_storage() { return storage_; }

  private:
    void on_unused() override;
    void count();
    void log_line() const;
    void remember_failure() const;

    Worker& worker_;
    http::RequestHead head_;  // empty while the exchange has it
    http::HeadStorage storage_;
    std::size_t reserved_ = 0;
};

}  // namespace outrider::proxy
