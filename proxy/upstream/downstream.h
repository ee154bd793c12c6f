// A Downstream represents one client connection to the upstream pools, and lists the upstream connections
// that serve this client alone. The client connection and its requests share the object by reference count,
// so it may outlive the connection.
//
// NTLM and Negotiate authenticate a connection instead of a request. A client that uses them is "pinned": it
// never shares an upstream connection, in any mode. An unpinned client has an HTTP/2 connection only while
// using it (http2_pool.h).
//
// Invariants:
//   * A pinned connection, or an HTTP/1.1 connection that belongs to one client, never serves another client.
//   * Such a connection closes with the client connection, or after its last request if that ends later.
//   * pin_id() never changes. Requests that began before a pin keep the old Downstream, so they cannot reach
//     an authenticated connection.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <forward_list>
#include <optional>

#include "base/http/accepted_connection.h"
#include "base/list.h"
#include "base/ref.h"

namespace outrider::proxy {

class Http2Upstream;
class PooledConnection;

// Links a connection into a second list, in addition to its endpoint's list.
template <typename Connection>
struct PoolLink final : Linked {
    explicit PoolLink(Connection& owner) : connection(owner) {}
    Connection& connection;
};

class Downstream final : public RefCounted {
  public:
    // Puts a client into the list of an upstream connection whose GOAWAY the client must get.
    struct GoawayLink final : Linked {
        explicit GoawayLink(Downstream& owner) : client(owner) {}
        Downstream& client;
        const List<GoawayLink>* list = nullptr;  // stale unless in_list()
    };

    // One GOAWAY is enough to move a client, so it need not follow every connection of a large pool.
    static constexpr std::size_t kGoawayLinksMax = 16;

    // `connection` must live until close().
    Downstream(http::AcceptedConnection& connection, bool speaks_http2, std::uint64_t pin_id = 0)
        : connection_(&connection), pin_id_(pin_id), speaks_http2_(speaks_http2) {}

    bool speaks_http2() const { return speaks_http2_; }

    // Returns true if the client is known to be on this machine. The first call is a system call.
    bool is_local();

    // Closes the client connection gracefully: open requests go on, and later ones need a new connection.
    // This function makes no callback, and does nothing after close().
    void drain();

    // Passes the local service's `Connection: close` on to an HTTP/1.1 client, which a balancer can then move
    // to another replica. A young connection stays, so that not every request costs a TLS handshake.
    void on_application_close(Instant now) {
        constexpr Duration kAgeMin = std::chrono::seconds(10);
        if (!closed()) connection_->drain_if_accepted_before(now - kAgeMin);
    }

    // Adds this client to `clients`, unless the client is already in that list or in kGoawayLinksMax others.
    // The owner of the list must empty the list before destroying it.
    void follow_goaway(List<GoawayLink>& clients);

    // Returns the number that identifies a pinned client, or 0 if the client is not pinned.
    std::uint64_t pin_id() const { return pin_id_; }

    // Closes this object, and returns a pinned replacement that takes over the idle HTTP/1.1 connections.
    // `id` must not be 0.
    Ref<Downstream> pin_as(std::uint64_t id);

    bool closed() const { return connection_ == nullptr; }

    // Reports that the client connection has ended. Closes the client's idle HTTP/1.1 connections, and gives
    // up its HTTP/2 connections.
    void close();

    List<PoolLink<PooledConnection>> idle;  // HTTP/1.1, all clusters, best first
    List<PoolLink<Http2Upstream>> http2;    // in use, or pinned

  private:
    void release_http2();

    http::AcceptedConnection* connection_;
    std::forward_list<GoawayLink> goaway_links_;
    const std::uint64_t pin_id_;
    const bool speaks_http2_;
    std::optional<bool> is_local_;
};

// Limits a worker's idle upstream connections that belong to single clients. Without a limit, each idle
// client would hold a second file descriptor. At the limit, the longest idle connection closes. Pinned
// connections close last, because their clients would lose a login.
class ReservedIdle {
  public:
    // `max` must outlive this object. Another thread may change its value.
    explicit ReservedIdle(const std::atomic<std::size_t>& max) : max_(max) {}

    // Adds an idle connection that has a client. Closes connections above the limit, possibly this one.
    void add(PooledConnection& connection);

    // Removes an added connection when it is reused or closed.
    void remove(PooledConnection& connection);

  private:
    const std::atomic<std::size_t>& max_;        // at least 1
    List<PoolLink<PooledConnection>> unpinned_;  // newest first
    List<PoolLink<PooledConnection>> pinned_;    // newest first
    std::size_t count_ = 0;
};

}  // namespace outrider::proxy
