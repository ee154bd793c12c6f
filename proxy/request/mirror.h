// A mirror sends a copy of a request to a shadow cluster. The response is read and thrown away. It can neither reach the client
// nor delay it.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "base/http/client_stream.h"
#include "base/list.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

class Mirror;

// A worker's copies that are under way: how many there may be, and what must end with the worker.
class Mirrors {
  public:
    // A shadow that hangs holds a connection for each copy; above this copies are left out and counted as canceled.
    static constexpr std::uint32_t kMax = 256;
    bool full() const { return count_ >= kMax; }
    // Ends all copies that are still under way. The worker ends its exchanges first.
    void give_up_all();
    void add(Mirror& mirror);
    void on_deleted() { --count_; }

  private:
    List<Mirror> all_;
    std::uint32_t count_ = 0;
};

// After finish() a mirror owns itself, since the client's exchange may end long before the shadow answers.
class Mirror final : public Linked, private http::ClientHandler, private Timer {
  public:
    struct Options {
        StreamOptions stream;
        Duration time{};          // the most that it may take
        Bytes max_lag;            // a shadow that is further behind is given up
        Counter* lost = nullptr;  // counts copies that the shadow did not answer whole
    };
    // Null when the cluster has no endpoint or `mirrors` are full. The caller owns it until finish() or drop(), and starts the request
    // on its stream at once.
    static Mirror* start(Mirrors& mirrors, const Ref<WorkerCluster>& cluster, std::uint64_t hash,
                         const http::RequestHead& head, const Options& options);
    http::ClientStream& stream() { return *upstream_; }
    void body(std::span<const std::string_view> slices);
    // The request is complete: the mirror deletes itself when the shadow has answered or failed.
    void finish();
    // Gives the copy up and deletes the mirror: the request broke off, or the worker stops.
    void drop();

  private:
    Mirror(Mirrors& mirrors, const Ref<WorkerCluster>& cluster, const Ref<Endpoint>& endpoint,
           const Options& options);
    ~Mirror();

    void on_connected() override {}
    void on_response_head(http::ResponseHead&) override {}
    void on_response_body(std::span<const std::string_view>) override {}
    void on_response_end(std::span<const http::Field>) override;
    void on_failed(const http::ClientFailure&) override;
    void on_timeout(Instant now) override;

    void lose();
    void give_up();
    void over();

    Mirrors& mirrors_;
    Ref<WorkerCluster> cluster_;
    Ref<Endpoint> endpoint_;
    http::ClientStream* upstream_ = nullptr;
    const Options options_;
    bool owned_ = true;
};

}  // namespace outrider::proxy
