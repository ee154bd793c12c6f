#include "proxy/upstream/http2_pool.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/http2/client_connection.h"
#include "filters/policy/http2_pool.h"

namespace outrider::proxy {

// A connection is in its endpoint's list from its start until it closes.
class Http2Upstream final : public http2::ClientConnection {
  public:
    Http2Upstream(Http2Pool& pool, const Ref<Endpoint>& endpoint, Downstream* client)
        : ClientConnection(pool.context_.loop, *pool.scratch_),
          pool_(pool),
          cluster_(&pool.context_.cluster),
          endpoint_(endpoint),
          client_(client) {
        endpoint_->http2.connections.push_back(this);
        pool_.context_.count_opened(*endpoint_);
        if (client_) {
            client_->http2.push_front(link_);
            ++pool_.tied_slots_used_;
        } else {
            pool_.context_.take_slot();
        }
    }

    bool belongs_to(const Http2Pool& pool) const { return &pool == &pool_; }
    Endpoint* endpoint() const { return endpoint_.get(); }
    // Null: all clients share the connection.
    const Downstream* client() const { return client_.get(); }

    policy::Http2Load load() const {
        // A connection that is opening will probably allow as many streams as the last one did.
        const std::uint32_t allowed = ready() ? peer_streams_max() : endpoint_->http2.streams_max;
        return {requests(), accepting() ? allowed : 0, resets(), !ready()};
    }

  private:
    void on_room() override {
        if (ready()) endpoint_->http2.streams_max = std::max(1U, peer_streams_max());
        if (load().spent()) retire();
        pool_.context_.pending.release_soon();
    }
    // The last stream may last for hours, so a shared connection releases its slot when it retires. A tied
    // connection keeps its slot until it is gone, because its client can retire it at will.
    void on_retired() override {
        if (!client_) pool_.context_.release_slot();
    }
    void on_gone() override {
        if (client_) {
            --pool_.tied_slots_used_;
            pool_.context_.pending.release_soon();
        }
        std::erase(endpoint_->http2.connections, this);
        link_.leave_list();
        pool_.context_.count_closed(*endpoint_);
    }

    Http2Pool& pool_;
    const Ref<RefCounted> cluster_;  // keeps the pool alive
    const Ref<Endpoint> endpoint_;
    const Ref<Downstream> client_;
    PoolLink<Http2Upstream> link_{*this};
};

namespace {
policy::Http2Choice<Http2Upstream> choose_http2(const Endpoint& endpoint, const Downstream* owner,
                                                bool fresh) {
    policy::Http2Choice<Http2Upstream> choice(fresh);
    for (Http2Upstream* const connection : endpoint.http2.connections) {
        if (connection->client() == owner) choice.consider(*connection, connection->load());
    }
    return choice;
}
}  // namespace

void Downstream::retire_http2() {
    while (PoolLink<Http2Upstream>* const link = http2.front()) {
        link->leave_list();
        link->connection.retire();
    }
}

Http2Pool::Http2Pool(PoolContext& context) : context_(context) {}
Http2Pool::~Http2Pool() = default;

http::ClientStream& Http2Pool::begin(const Ref<Endpoint>& endpoint, http::ClientHandler& handler,
                                     const StreamOptions& options) {
    Downstream* const owner = owner_for(options.client);
    Http2Upstream* connection = nullptr;
    for (;;) {
        const auto choice = choose_http2(*endpoint, owner, options.idle_max == Duration(0));
        connection = choice.best();
        if (connection == nullptr) break;
        const bool idle = connection->ready() && connection->requests() == 0;
        if (choice.replace() && (idle || has_slot(owner))) {
            std::exchange(connection, nullptr)->retire();
            break;
        }
        // An exiting upstream closes all its connections, and the loop may not have noticed yet.
        if (!idle || !options.sent_once || !connection->peer_gone(true)) break;
        connection->retire();
    }
    if (connection == nullptr) connection = &open(endpoint, owner, options.connect_timeout);
    http::ClientStream& stream = connection->begin_request(handler, options.read_timeout);
    if (context_.retired || (owner != nullptr && owner->closed())) connection->retire();
    return stream;
}

Http2Upstream& Http2Pool::open(const Ref<Endpoint>& endpoint, Downstream* owner, Duration connect_timeout) {
    if (!scratch_) scratch_ = std::make_unique<http2::ClientScratch>();
    auto* const connection = new Http2Upstream(*this, endpoint, owner);
    connection->open(endpoint->address.address, endpoint->address.tls, connect_timeout,
                     context_.settings.idle_timeout);
    return *connection;
}

Endpoint* Http2Pool::tied_endpoint(Downstream& client, const Endpoint* avoid) const {
    for (const PoolLink<Http2Upstream>& link : client.http2) {
        Endpoint* const endpoint = link.connection.endpoint();
        if (link.connection.belongs_to(*this) && endpoint != avoid && context_.picker.is_usable(*endpoint))
            return endpoint;
    }
    return nullptr;
}

bool Http2Pool::has_stream(const Endpoint& endpoint, const Downstream* owner) {
    return choose_http2(endpoint, owner, false).best() != nullptr;
}

bool Http2Pool::has_any_stream() const {
    if (!scratch_) return false;  // no connection was ever opened
    for (const Ref<Endpoint>& endpoint : context_.picker.all()) {
        for (const Http2Upstream* const connection : endpoint->http2.connections) {
            if (connection->load().has_room()) return true;
        }
    }
    return false;
}

bool Http2Pool::evict_idle(bool tied) {
    for (const Ref<Endpoint>& endpoint : context_.picker.all()) {
        for (Http2Upstream* const connection : endpoint->http2.connections) {
            if ((connection->client() != nullptr) != tied) continue;
            if (connection->requests() != 0 || !connection->accepting()) continue;
            connection->retire();
            return true;
        }
    }
    return false;
}

void Http2Pool::retire(Endpoint& endpoint) {
    // An idle connection leaves the list when it retires.
    const std::vector<Http2Upstream*> connections = endpoint.http2.connections;
    for (Http2Upstream* const connection : connections)
        connection->retire();
}

}  // namespace outrider::proxy
