// An endpoint as one worker knows it. It lives as long as a connection or a request needs it, even after its
// removal from the cluster.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/http1/client_connection.h"
#include "base/list.h"
#include "base/ref.h"
#include "proxy/snapshot/snapshot.h"
#include "proxy/upstream/downstream.h"
#include "proxy/upstream/pipeline.h"
#include "proxy/upstream/pipeline_speed.h"

namespace outrider::proxy {

class UpstreamPipeline;

class Endpoint final : public RefCounted {
  public:
    static constexpr std::size_t kRemoved = ~std::size_t{0};
    bool removed() const { return index == kRemoved; }

    EndpointAddress address;
    std::size_t index = kRemoved;   // in EndpointPicker::all()
    bool local = false;             // loopback or Unix socket
    std::uint32_t connections = 0;  // of all pools
    std::uint64_t requests = 0;
    std::uint64_t failures = 0;
    Instant last_sample{};
    std::uint32_t generation = 0;    // follows EndpointHealth::generation()
    std::uint32_t probes_ended = 0;  // before the last requested probe

    // Each pool keeps its state for this endpoint in one of these, which no other class changes.
    struct Http1 {
        List<http::ClientConnection> idle;             // newest first; others time out
        List<PoolLink<PooledConnection>> shared_idle;  // those without a client
        std::uint32_t idle_count = 0;
        std::uint32_t unproven = 0;  // see Http1Pool::unproven()
    } http1;
    struct Pipelines {
        std::vector<UpstreamPipeline*> connections;
        policy::PipelineSupport support;
        policy::PipelineSpeed speed;
        Instant open_after{};      // none is opened before
        bool after_break = false;  // the next one starts alone
        std::uint64_t stalls = 0;
        std::uint64_t requests = 0;
        std::uint64_t kept_apart = 0;  // pooled because of their user
        double waited_ms = 0;          // by all requests, behind others
    } pipelines;
    struct Http2 {
        std::vector<Http2Upstream*> connections;
        List<PoolLink<Http2Upstream>> idle;    // newest first
        List<PoolLink<Http2Upstream>> shared;  // with requests of several clients
        int idle_count = 0;
        std::uint32_t streams_max = UINT32_MAX;  // from the last SETTINGS
    } http2;
};

}  // namespace outrider::proxy
