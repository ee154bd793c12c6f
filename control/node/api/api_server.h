// A node's client-facing server: etcd v3's API (control/api) in JSON and gRPC, plus /health /ready /live
// /version /metrics /fleet.
//
// Each connection gets its responses in request order. Node does the waiting (see Request). Streams (watch,
// lease keepalive) are ordinary requests with an open-ended response: one JSON object per line, or gRPC
// messages.
//
// Connections (http2::Capacity), calls (429), bodies (control/api/requests.h), waiting requests
// (RequestTable) and watchers (WatchHub) are bounded. A watch whose client does not read costs one batch and
// its position in history. Its connection is closed after kSlowReader without progress. A hang-up during a
// write is an ordinary disconnect.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "base/http2/server.h"
#include "base/member_timer.h"
#include "base/metrics/metrics.h"
#include "base/result.h"
#include "base/sha256.h"
#include "base/uv/identity_files.h"
#include "config/settings/control.h"
#include "control/api/responses.h"
#include "control/api/shares.h"
#include "control/node/api/fleet_builder.h"
#include "control/node/api/readiness_check.h"
#include "control/node/node.h"

namespace outrider::node {

inline constexpr Duration kSlowReader = std::chrono::seconds(30);

class ApiCall;
class WatchSet;

// Bounds the bytes of all requests that are arriving or waiting, and of large ranges that are being sent. A
// slow client or a leaderless cluster must not exhaust the node's memory.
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

    // With `pages_only` the port serves no API, as [admin] listen requires.
    Result<void> listen(const config::HostPort& address, const char* key, bool pages_only);
    std::string address_text() const;

    // Stops accepting, finishes requests in flight and ends streams. Calls `done` when all connections are
    // closed.
    void drain(std::function<void()> done);
    // Closes all connections immediately.
    void kill();

    // ---- for its calls ----
    uv::Loop& loop() { return loop_; }
    Node& node() { return node_; }
    FleetBuilder& fleet() { return fleet_; }
    api::Identity identity() const;
    api::Responder responder(api::Encoding encoding) const { return api::Responder(identity(), encoding); }
    // Queues one step of a long call. All such steps together get a few milliseconds per turn of the loop.
    void run_later(std::function<void()> step);
    const uv::IdentityFiles& certificates() const { return certificates_; }
    const config::ControlSettings& settings() const { return settings_; }
    Registry& metrics() { return metrics_; }
    void count(int status) { responses_.add(status); }
    // Returns nothing if there are too many watches.
    std::optional<store::WatchId> add_watch(WatchSet& owner, std::int64_t watch_id,
                                            store::WatchRequest request);
    void remove_watch(store::WatchId id);
    bool healthy() const { return node_.has_leader() && !draining_; }
    // Returns why the node is not ready, or "" if it is ready.
    std::string obstacle() const;
    api::Shares& shares() { return shares_; }
    bool accepts(std::string_view tokens) const { return share_a_proof(tokens, tokens_); }
    void count_anonymous() { anonymous_.add(); }
    // Warns once that the credentials of clients protect nothing.
    void note_credentials();
    // Counts the calls in progress. call_began() returns false if there are too many.
    bool call_began();
    void call_ended() { --calls_; }
    // Counts the candidates whose keys this node may still have to delete. drain() waits for them.
    void candidacy_began() { ++candidacies_; }
    void candidacy_ended();
    api::Status status() const;
    // Registered streams are ended gracefully when the server stops.
    void add_stream(ApiCall& call) { streams_.insert(&call); }
    void remove_stream(ApiCall& call) { streams_.erase(&call); }
    // Encodes a batch. The last result is cached, because many clients watch the same keys.
    const std::string& batch_text(std::int64_t watch_id, const store::WatchBatch& batch,
                                  api::Encoding encoding);
    // Changes a call's reservation from `before` to `now` bytes. Returns false if the total is over its limit
    // and this call is large.
    bool reserve(std::uint64_t before, std::uint64_t now) {
        reserved_bytes_ += now - before;
        return reserved_bytes_ <= kReservedBytesMax || now <= kReservedBytesFree;
    }
    std::size_t connections() const;
    std::vector<api::Member> members() const;

  private:
    class Port;
    struct Watch {
        WatchSet* owner;
        std::int64_t watch_id;
    };

    bool on_watch(store::WatchId id) override;
    void port_drained();
    void run_steps();

    uv::Loop& loop_;
    Node& node_;
    Registry& metrics_;
    StatusCounters& responses_;
    Counter& anonymous_;
    const config::ControlSettings& settings_;
    const std::string tokens_;
    api::Shares shares_;
    const uv::IdentityFiles& certificates_;
    const uv::OpenFiles open_files_;
    ReadinessCheck readiness_;
    FleetBuilder fleet_{*this};
    std::vector<std::unique_ptr<Port>> ports_;
    std::unordered_map<std::uint64_t, Watch> watches_;  // by the hub's id
    std::unordered_set<ApiCall*> streams_;
    std::uint64_t reserved_bytes_ = 0;
    std::deque<std::function<void()>> steps_;
    MemberTimer<&ApiServer::run_steps> steps_timer_{*this};
    std::size_t calls_ = 0;
    std::size_t candidacies_ = 0;
    bool credentials_noted_ = false;
    bool draining_ = false;
    std::function<void()> drained_;

    std::string batch_text_;
    api::Encoding batch_encoding_{};
    std::int64_t batch_watch_id_ = 0;
    store::WatchBatch batch_;
    std::uint64_t batch_applied_ = 0;  // applied index of batch_'s records
};

}  // namespace outrider::node
