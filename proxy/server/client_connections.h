// Owns one worker's listening sockets and client connections. It accepts connections, shares them with the
// other workers, and closes some when connections, file descriptors or memory run out.
//
// Only the worker's thread calls these functions, unless a comment says otherwise. proxy/server/worker.h
// describes those that have the same name there.
#pragma once

#include <atomic>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/http1/server_connection.h"
#include "base/member_timer.h"
#include "base/uv/acceptor.h"
#include "proxy/request/worker_context.h"
#include "proxy/server/evictor.h"

namespace outrider::proxy {

// Holds the counts from which the workers decide whether to accept a new connection, and which of
// them serves it.
struct Placement {
    Placement(unsigned workers, Bytes budget_bytes) : open(workers), budget(budget_bytes.value, workers) {}
    struct alignas(64) Count {
        std::atomic<std::int64_t> value{0};
    };

    std::vector<Count> open;           // client connections, by worker
    std::atomic<std::int64_t> max{0};  // limits all client connections

    // Each worker may keep this many idle upstream connections that are reserved for one client.
    std::atomic<std::size_t> reserved_idle_max{SIZE_MAX};

    Budget::Shared budget;  // also counts all connections
    IdleEvictions idle_evictions;
};

class ClientConnections {
  public:
    // `scratch` and `upstream_sockets` belong to `worker`. All arguments must outlive this object.
    ClientConnections(WorkerContext& worker, Placement& placement, http::ParserScratch& scratch,
                      UpstreamSockets& upstream_sockets);

    ~ClientConnections();

    // Call this for each worker, including this one, in the order of their indexes and before any loop runs.
    void add_peer(ClientConnections& peer);

    // Makes new requests use `snapshot`, and adds its new listeners.
    void configure(const Ref<WorkerSnapshot>& snapshot);

    // The main thread calls this function, so that accepting() is true as soon as it returns.
    void listen(const std::string& listener, int fd, uv::SocketOrigin origin);

    void unlisten(const std::string& listener);
    void close_port(const std::string& listener);
    void drain_connections(const std::string& listener);
    void drain();

    // Closes all sockets and connections for good, and returns the number of aborted requests.
    std::size_t stop();

    EvictionCounts recent_evictions() { return evictor_.recent(); }

    // Any thread may call these three functions.
    std::int64_t count() const { return placement_.open[index_].value.load(std::memory_order_relaxed); }
    std::uint64_t evicted() const { return evictor_.evicted(); }
    bool accepting() const { return listening_sockets_.load() != 0; }

  private:
    class Listener;
    void on_accept(Listener& listener, int fd);
    void place_at_limit(const std::string& listener, int fd, std::size_t acceptor);
    void place(const std::string& listener, int fd, std::size_t target, bool full);
    void serve(const std::string& listener, int fd, bool full);
    bool close_idle_connection(Duration idle_min, IdleEvictions::Reason reason);
    bool close_stalled_connection();
    bool connections_scarce();
    std::optional<Duration> idle_limit_for_descriptors() const;
    void on_descriptor_needed();
    void free_descriptors();
    Evictor::Candidates eviction_candidates();

    WorkerContext& worker_;
    uv::Loop& loop_;
    const unsigned index_;
    Placement& placement_;
    http::ParserScratch& scratch_;
    const UpstreamSockets& upstream_sockets_;
    std::vector<ClientConnections*> peers_;
    std::unordered_map<std::string, std::unique_ptr<Listener>> listeners_;
    std::atomic<unsigned> listening_sockets_{0};
    bool draining_ = false;
    bool stopped_ = false;

    // Counts the connections that close_idle_connection() has already taken out of client_connections.
    std::size_t released_early_ = 0;

    // connections_scarce() caches the number of this worker's connections that are not idle.
    std::int64_t busy_connections_ = 0;
    Instant recount_busy_at_ = Instant::min();

    // After a search of all connections has found no idle one, the next full search waits until this time.
    // Other workers also read this value.
    std::atomic<Instant> none_idle_until_{Instant::min()};

    // True while another worker's request to run free_descriptors() is queued on this worker's loop.
    std::atomic<bool> asked_for_descriptors_{false};
    MemberTimer<&ClientConnections::free_descriptors> descriptors_timer_{*this};
    Evictor evictor_{loop_, placement_.idle_evictions, [this] { return eviction_candidates(); }};
};

}  // namespace outrider::proxy
