// A Downstream is one client connection as the upstream pools see it: it knows the upstream connections that
// serve this client alone. The client connection and its requests share it by count, so it may outlive the
// connection. Other HTTP/2 connections belong to the client only while they are in use (http2_pool.h).
//
// Invariants:
//   * an HTTP/1.1 or pinned connection that has served a Downstream alone never serves another client
//   * such a connection closes with the client connection, or after its last request if that ends later
//   * pin_id() never changes. Requests that began before a pin keep the old Downstream, so they cannot reach
//     an authenticated connection
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <forward_list>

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
    // Ends the client connection in order: its requests go on, and later ones take a new connection. This
    // never calls back.
    void drain();
    // Joins the list, unless this client is in that list already, or in kGoawayLinksMax others. The list's
    // owner must empty it before its end.
    void follow_goaway(List<GoawayLink>& clients);

    // Not 0 when the client has sent NTLM or Negotiate. It then shares no upstream connection in any mode.
    std::uint64_t pin_id() const { return pin_id_; }
    // Returns the pinned successor, which takes over the idle connections. This object is closed.
    Ref<Downstream> pin_as(std::uint64_t id);

    bool closed() const { return connection_ == nullptr; }
    void close();

    List<PoolLink<PooledConnection>> idle;  // HTTP/1.1, all clusters, newest first
    List<PoolLink<Http2Upstream>> http2;    // in use, or pinned

  private:
    void release_http2();

    http::AcceptedConnection* connection_;
    std::forward_list<GoawayLink> goaway_links_;
    const std::uint64_t pin_id_;
    const bool speaks_http2_;
};

// A worker's idle connections that belong to single clients. Without a bound, each idle client would hold a
// second open file, and new connections would find none. At the bound the longest idle connection closes.
// Pinned connections close last, because their clients would lose a login.
class ReservedIdle {
  public:
    explicit ReservedIdle(const std::atomic<std::size_t>& max) : max_(max) {}

    void add(PooledConnection& connection);
    void remove(PooledConnection& connection);

  private:
    const std::atomic<std::size_t>& max_;        // at least 1
    List<PoolLink<PooledConnection>> unpinned_;  // newest first
    List<PoolLink<PooledConnection>> pinned_;    // newest first
    std::size_t count_ = 0;
};

}  // namespace outrider::proxy
