// A cluster's HTTP/2 connections: which one a request takes, and how they count against max_connections.
//
// The connections of tied clients have their own max_connections slots. Any client can tie itself, so with
// common slots one hanging request could keep all other clients from their shared connection.
#include "base/http2/client_connection.h"
#include "filters/policy/http2_pool.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

// A connection is in its endpoint's list from its start until it closes.
class Http2Upstream final : public http2::ClientConnection {
  public:
    Http2Upstream(WorkerCluster& cluster, const Ref<Endpoint>& endpoint, Downstream* client,
                  http2::ClientScratch& scratch)
        : ClientConnection(cluster.loop(), scratch),
          cluster_(&cluster),
          endpoint_(endpoint),
          client_(client) {
        if (client != nullptr) client->http2.push_front(link_);
    }

    const WorkerCluster* cluster() const { return cluster_.get(); }
    Endpoint* endpoint() const { return endpoint_.get(); }
    // Null: all clients share the connection.
    const Downstream* client() const { return client_.get(); }

    policy::Http2Load load() const {
        // A connection that is opening will probably allow as many streams as the last one did.
        const std::uint32_t allowed = ready() ? peer_streams_max() : endpoint_->http2_streams;
        return {requests(), accepting() ? allowed : 0, resets(), !ready()};
    }

  private:
    void on_room() override {
        if (ready()) endpoint_->http2_streams = std::max(1U, peer_streams_max());
        if (load().spent()) retire();
        if (cluster_->waiting() != 0) cluster_->release_soon();
    }
    // The last stream may last for hours, so a shared connection releases its slot when it retires. A tied
    // connection keeps its slot until it is gone, because its client can retire it at will.
    void on_retired() override {
        if (!client_) cluster_->release_http2_slot(nullptr);
    }
    void on_gone() override {
        if (client_) cluster_->release_http2_slot(client_.get());
        std::erase(endpoint_->http2, this);
        link_.leave_list();
        --endpoint_->connections;
        cluster_->metrics().connections->add(-1);
    }

    const Ref<WorkerCluster> cluster_;
    const Ref<Endpoint> endpoint_;
    const Ref<Downstream> client_;
    PoolLink<Http2Upstream> link_{*this};
};

namespace {
// A tied client gets a connection of its own. The peer may be a sidecar, which passes the tie on to its
// application.
Downstream* http2_owner(Downstream* client) {
    return client != nullptr && client->tie() != 0 ? client : nullptr;
}

policy::Http2Choice<Http2Upstream> choose_http2(const Endpoint& endpoint, const Downstream* owner,
                                                bool fresh) {
    policy::Http2Choice<Http2Upstream> choice(fresh);
    for (Http2Upstream* const connection : endpoint.http2) {
        if (connection->client() == owner) choice.consider(*connection, connection->load());
    }
    return choice;
}
}  // namespace

bool Endpoint::has_free_stream() const {
    policy::Http2Choice<Http2Upstream> choice(false);
    for (Http2Upstream* const connection : http2)
        choice.consider(*connection, connection->load());
    return choice.best() != nullptr;
}

void Downstream::retire_http2() {
    while (PoolLink<Http2Upstream>* const link = http2.front()) {
        link->leave_list();
        link->connection.retire();
    }
}

Endpoint* WorkerCluster::tied_http2_endpoint(Downstream& client, const Endpoint* avoid) {
    for (const PoolLink<Http2Upstream>& link : client.http2) {
        Endpoint* const endpoint = link.connection.endpoint();
        if (link.connection.cluster() == this && endpoint != avoid && is_usable(*endpoint)) return endpoint;
    }
    return nullptr;
}

// Returns true if the request can have a stream, or a slot for a new connection. If `any`, the request may go
// to another endpoint than `endpoint`.
bool WorkerCluster::find_stream(Ref<Endpoint>& endpoint, Downstream* client, bool any) {
    const Downstream* const owner = http2_owner(client);
    if (http2_slots(owner) < connections_max_) return true;
    const auto has_stream = [owner](const Endpoint& e) {
        return choose_http2(e, owner, false).best() != nullptr;
    };
    if (has_stream(*endpoint)) return true;
    if (owner != nullptr ? close_idle_http2(true) : make_room(*endpoint)) return true;
    if (owner == nullptr && !endpoint->idle.empty()) {
        endpoint->idle.back()->abandon();
        return true;
    }
    // A shared connection may never become idle, so waiting for its slot could take hours.
    for (const Ref<Endpoint>& other : list_) {
        if (!any || !is_usable(*other) || !has_stream(*other)) continue;
        endpoint = other;
        return true;
    }
    return false;
}

bool WorkerCluster::close_idle_http2(bool tied) {
    for (const Ref<Endpoint>& endpoint : list_) {
        for (Http2Upstream* const connection : endpoint->http2) {
            if ((connection->client() != nullptr) != tied) continue;
            if (connection->requests() != 0 || !connection->accepting()) continue;
            connection->retire();
            return true;
        }
    }
    return false;
}

http::ClientStream& WorkerCluster::begin_http2(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                                               const StreamOptions& options) {
    Downstream* const owner = http2_owner(options.client);
    Http2Upstream* connection = nullptr;
    for (;;) {
        const auto choice = choose_http2(*endpoint, owner, options.idle_max == Duration(0));
        connection = choice.best();
        if (connection == nullptr) break;
        const bool idle = connection->ready() && connection->requests() == 0;
        if (choice.replace() && (idle || http2_slots(owner) < connections_max_)) {
            std::exchange(connection, nullptr)->retire();
            break;
        }
        // An exiting upstream closes all its connections, and the loop may not have noticed yet.
        if (!idle || !options.sent_once || !connection->peer_gone(true)) break;
        connection->retire();
    }
    if (connection == nullptr) connection = &open_http2(endpoint, owner, options.connect_timeout);
    http::ClientStream& stream = connection->begin_request(handler, options.read_timeout);
    if (retired_ || (owner != nullptr && owner->closed())) connection->retire();
    return stream;
}

Http2Upstream& WorkerCluster::open_http2(const Ref<Endpoint>& endpoint, Downstream* owner,
                                         Duration connect_timeout) {
    if (!http2_scratch_) http2_scratch_ = std::make_shared<http2::ClientScratch>();
    auto* const connection = new Http2Upstream(*this, endpoint, owner, *http2_scratch_);
    endpoint->http2.push_back(connection);
    ++endpoint->connections;
    ++http2_slots(owner);
    metrics_.connections->add(1);
    connection->open(endpoint->address.address, endpoint->address.tls, connect_timeout,
                     settings_.idle_timeout);
    return *connection;
}

void WorkerCluster::release_http2_slot(const Downstream* owner) {
    --http2_slots(owner);
    if (waiting_count_ != 0) release_soon();
}

void WorkerCluster::retire_http2(Endpoint& endpoint) {
    const std::vector<Http2Upstream*> connections = endpoint.http2;  // idle ones leave it
    for (Http2Upstream* const connection : connections)
        connection->retire();
}

}  // namespace outrider::proxy
