// A mirror sends a copy of a request to a shadow cluster. The response is read and thrown away. It can
// neither reach the client nor delay it.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "base/http/client_stream.h"
#include "base/list.h"
#include "proxy/upstream/upstream.h"

namespace outrider::proxy {

class Mirror;

// Tracks a worker's mirrored requests in flight, to bound them and to cancel them when the worker stops.
class Mirrors {
  public:
    // A hanging shadow holds a connection for each copy. Above this bound, copies are skipped and counted as
    // canceled.
    static constexpr std::uint32_t kMax = 256;
    bool full() const { return count_ >= kMax; }
    // Cancels all copies in flight. The worker ends its exchanges first.
    void cancel_all();
    // Cancels the copies to one cluster. Their requests go on.
    void cancel_to(const WorkerCluster& cluster);
    void add(Mirror& mirror);
    void on_deleted() { --count_; }

  private:
    List<Mirror> all_;
    std::uint32_t count_ = 0;
};

// After finish() a mirror owns itself, since the client's exchange may end long before the shadow responds.
class Mirror final : public Linked, private http::ClientHandler, private Timer {
  public:
    struct Options {
        StreamOptions stream;
        Duration time{};          // timeout of the copy
        Bytes max_lag;            // more backlog cancels the copy
        Counter* lost = nullptr;  // copies without a complete response
    };
    // Returns null if the cluster has no endpoint or `mirrors` is full. The caller owns the mirror until
    // finish() or drop(), and must start the request on its stream at once.
    static Mirror* start(Mirrors& mirrors, const Ref<WorkerCluster>& cluster, std::uint64_t hash,
                         const http::RequestHead& head, const Options& options);
    http::ClientStream& stream() { return *upstream_; }
    const Endpoint& endpoint() const { return *endpoint_; }
    void body(std::span<const std::string_view> slices);
    // Marks the request as complete. The mirror deletes itself when the shadow has responded or failed.
    void finish();
    // Cancels the copy and deletes the mirror, because the request was aborted or the worker stops.
    void drop();
    // Cancels the copy and counts it as lost. After finish(), this deletes the mirror.
    void abandon();
    const WorkerCluster& cluster() const { return *cluster_; }

  private:
    Mirror(Mirrors& mirrors, const Ref<WorkerCluster>& cluster, const Ref<Endpoint>& endpoint,
           const Options& options);
    ~Mirror() override;

    void on_connected() override {}
    void on_response_head(http::ResponseHead& head) override;
    void on_response_body(std::span<const std::string_view>) override {}
    void on_response_end(std::span<const http::Field>) override;
    void on_failed(const http::ClientFailure&) override;
    void on_timeout(Instant now) override;

    void lose();
    void cancel();
    void on_stream_closed();

    Mirrors& mirrors_;
    Ref<WorkerCluster> cluster_;
    Ref<Endpoint> endpoint_;
    http::ClientStream* upstream_ = nullptr;
    const Options options_;
    bool owned_ = true;
};

}  // namespace outrider::proxy
