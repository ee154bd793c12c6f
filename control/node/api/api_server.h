// The client's side of a node: etcd v3's API (control/api) in JSON and gRPC, and /health /ready /live /version /metrics.
//
// Every connection's requests are answered in order; what a request waits for is the node's (Node, Request). Streams (watch, lease
// keepalive) are ordinary requests whose answer goes on: one JSON object a line, or gRPC messages.
//
// Bounds: connections (one above is answered 503), bodies (control/api/requests.h), requests that wait (RequestTable), watchers
// (WatchHub). A watch whose client does not read costs one batch and its place in history; when nothing has left for
// kSlowReader its connection is cut. A client that hangs up while it is written to is one that has gone.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "base/http/date.h"
#include "base/http2/server.h"
#include "base/metrics.h"
#include "base/result.h"
#include "base/uv/identity_files.h"
#include "config/control_settings.h"
#include "control/api/responses.h"
#include "control/node/node.h"

namespace outrider::node {

inline constexpr Duration kSlowReader = std::chrono::seconds(30);

class ApiCall;

// Bounds the bytes of all requests that arrive or wait for their answers: a slow client, or a cluster without a leader, must not take
// the memory of the node.
inline constexpr std::uint64_t kReservedBytesMax = std::uint64_t{256} << 20;
// A request below this size is never refused for the bytes of others: keepalives and most writes.
inline constexpr std::uint64_t kReservedBytesFree = std::uint64_t{64} << 10;

class ApiServer final : private WatchSink {
  public:
    ApiServer(uv::Loop& loop, Node& node, Registry& metrics, const config::ControlSettings& settings,
              const uv::IdentityFiles& certificates);
    ~ApiServer();
    ApiServer(const ApiServer&) = delete;
    ApiServer& operator=(const ApiServer&) = delete;

    // `pages_only`: no API, for [admin] listen.
    Result<void> listen(const config::HostPort& address, const char* key, bool pages_only);
    std::string address_text() const;

    // No new connections; what is being answered is, streams end. `done` when all are closed.
    void drain(std::function<void()> done);
    // At once.
    void kill();

    // ---- for its calls ----
    uv::Loop& loop() { return loop_; }
    Node& node() { return node_; }
    api::Responder responder(api::Encoding encoding) const;
    const uv::IdentityFiles& certificates() const { return certificates_; }
    const config::ControlSettings& settings() const { return settings_; }
    Registry& metrics() { return metrics_; }
    std::string_view date() { return http::http_date(loop_.wall().unix_seconds()); }
    void count(int status) { answers_.add(status); }
    // Nothing: there are too many.
    std::optional<store::WatchId> add_watch(ApiCall& call, std::int64_t watch_id,
                                            store::WatchRequest request);
    void remove_watch(store::WatchId id);
    bool draining() const { return draining_; }
    // Ended in good order when the server stops.
    void add_stream(ApiCall& call) { streams_.insert(&call); }
    void remove_stream(ApiCall& call) { streams_.erase(&call); }
    // The text of a batch; the last one made is kept, since many watch the same.
    const std::string& batch_text(std::int64_t watch_id, const store::WatchBatch& batch,
                                  api::Encoding encoding);
    // A call holds so many bytes of its request now, and held `before`. False: all together hold too many, and this one many.
    bool reserve(std::uint64_t before, std::uint64_t now) {
        reserved_bytes_ += now - before;
        return reserved_bytes_ <= kReservedBytesMax || now <= kReservedBytesFree;
    }
    std::size_t connections() const;
    std::vector<api::Member> members() const;

  private:
    class Port;
    struct Watch {
        ApiCall* call;
        std::int64_t watch_id;
    };

    bool on_watch(store::WatchId id) override;
    void port_drained();

    uv::Loop& loop_;
    Node& node_;
    Registry& metrics_;
    StatusCounters& answers_;
    const config::ControlSettings& settings_;
    const uv::IdentityFiles& certificates_;
    std::vector<std::unique_ptr<Port>> ports_;
    std::unordered_map<std::uint64_t, Watch> watches_;  // by the hub's id
    std::unordered_set<ApiCall*> streams_;
    std::uint64_t reserved_bytes_ = 0;
    bool draining_ = false;
    std::function<void()> drained_;

    std::string batch_text_;
    api::Encoding batch_encoding_{};
    std::int64_t batch_watch_id_ = 0;
    store::WatchBatch batch_;
    std::uint64_t batch_applied_ = 0;  // records of the batch were valid then
};

}  // namespace outrider::node
