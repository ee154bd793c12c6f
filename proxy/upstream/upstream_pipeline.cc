// Manages a cluster's pipelined connections: which one a request takes, when another is opened, and when an
// endpoint falls back to pooled connections.
#include "base/log.h"
#include "proxy/upstream/upstream.h"
#include "proxy/worker.h"

namespace outrider::proxy {

namespace {

// Delays the next connection after one that failed to open, or that ended before its first response.
constexpr Duration kOpenPause = std::chrono::seconds(1);

}  // namespace

UpstreamPipeline* WorkerCluster::pipeline_for(const Ref<Endpoint>& endpoint,
                                              policy::ChannelDepth::Class cls) {
    if (settings_.channel.mode != config::ChannelMode::kPipelined || retired_ ||
        endpoint->index == Endpoint::kRemoved)
        return nullptr;
    policy::DepthLimits limits{.connections = settings_.channel.connections,
                               .depth = settings_.channel.depth,
                               .turn = loop_.turn_length()};
    if (!endpoint->pipeline) endpoint->pipeline = std::make_unique<EndpointPipeline>(limits);
    EndpointPipeline& pipeline = *endpoint->pipeline;
    const Instant now = loop_.now();
    if (!pipeline.support.can_pipeline(now)) return nullptr;
    if (pipeline.support.unfit()) limits.connections = 1;  // one may try again
    // The last connections of this worker's share are reserved for requests that cannot be pipelined.
    if (now < pipeline.open_after || (connections_max_ != 0 && open_ + 2 > connections_max_))
        limits.connections = std::min(limits.connections, pipeline.connections.size());
    pipeline.depth.configure(limits);
    for (UpstreamPipeline* connection : pipeline.connections) {
        const bool accepting = connection->refusal(now) == policy::Pipeline::Refusal::kNone;
        if (accepting != connection->accepting) {
            connection->accepting = accepting;
            pipeline.depth.set_accepting(connection->number(), accepting);
        }
        if (connection->newly_stalled(now)) {
            ++pipeline.stalls;
            connection->metrics.stalls->add();
        }
    }
    const policy::ChannelDepth::Choice choice = pipeline.depth.choose(cls, now, true);
    using Where = policy::ChannelDepth::Choice::Where;
    // The request that triggers a new connection does not wait for it.
    if (choice.where == Where::kOpen) open_pipeline(endpoint);
    if (choice.where != Where::kSocket) return nullptr;
    for (UpstreamPipeline* connection : pipeline.connections) {
        if (connection->number() != choice.socket) continue;
        pipeline.depth.ride(choice.socket, cls, now);
        connection->metrics.depth->add(1);
        connection->metrics.requests->add();
        return connection;
    }
    return nullptr;
}

void WorkerCluster::open_pipeline(const Ref<Endpoint>& endpoint) {
    EndpointPipeline& pipeline = *endpoint->pipeline;
    const policy::Pipeline::Start start = pipeline.support.start(pipeline.after_break);
    pipeline.after_break = false;
    const policy::PipelineLimits limits{.depth = settings_.channel.depth,
                                        .stall_timeout = settings_.channel.stall_timeout};
    auto* connection =
        new UpstreamPipeline(loop_, *this, limits_, scratch_, limits, start, pipeline.next_number++);
    connection->endpoint = endpoint;
    connection->cluster = Ref<WorkerCluster>(this);
    connection->metrics = metrics_.pipeline;
    ++endpoint->connections;
    ++open_;
    metrics_.connections->add(1);
    pipeline.connections.push_back(connection);
    pipeline.depth.open(connection->number());
    pipeline.depth.set_accepting(connection->number(), false);  // until it is connected
    connection->open(endpoint->address.address,
                     {.connect = settings_.connect_timeout,
                      .read = settings_.read_timeout,
                      .idle = settings_.idle_timeout,
                      .stall = settings_.channel.stall_timeout},
                     endpoint->address.tls);
}

void WorkerCluster::on_pipeline_open(PipelineDriver&) {}  // the next request finds it

void WorkerCluster::on_pipeline_response(PipelineDriver& driver, bool counts) {
    auto& connection = static_cast<UpstreamPipeline&>(driver);
    EndpointPipeline& pipeline = *connection.endpoint->pipeline;
    connection.metrics.depth->add(-1);
    pipeline.depth.answered(connection.number(), loop_.now(), counts);
    if (!connection.proved &&
        connection.pipeline().completed_pipelined() >= policy::PipelineSupport::kResponsesMin) {
        connection.proved = true;
        pipeline.support.proved();
    }
}

void WorkerCluster::on_pipeline_gone(PipelineDriver& gone, bool start_alone) {
    auto& connection = static_cast<UpstreamPipeline&>(gone);
    Endpoint& endpoint = *connection.endpoint;
    EndpointPipeline& pipeline = *endpoint.pipeline;
    connection.metrics.depth->add(-static_cast<std::int64_t>(pipeline.depth.in_flight(connection.number())));
    pipeline.depth.close(connection.number());
    std::erase(pipeline.connections, &connection);
    --endpoint.connections;
    --open_;
    metrics_.connections->add(-1);
    if (start_alone) pipeline.after_break = true;
    const Instant now = loop_.now();
    if (connection.pipeline().completed() == 0) pipeline.open_after = now + kOpenPause;
    if (const auto unfit = pipeline.support.ended(connection.pipeline(), now)) {
        connection.metrics.fallbacks->add();
        log_warning("cluster '{}': endpoint {} takes pooled connections: {}", name_, endpoint.address.id,
                    policy::to_text(*unfit));
    }
    // Waiters must not start from within the teardown of another exchange's connection.
    if (waiting_count_ != 0) [[unlikely]]
        loop_.schedule(*this, Duration(0));
}

void WorkerCluster::on_pipeline_closed(PipelineDriver& connection) {
    delete static_cast<UpstreamPipeline*>(&connection);
}

void WorkerCluster::retire_multiplexed(Endpoint& endpoint) {
    retire_http2(endpoint);
    if (!endpoint.pipeline) return;
    const std::vector<UpstreamPipeline*> connections =
        endpoint.pipeline->connections;  // retire() erases entries
    for (UpstreamPipeline* connection : connections)
        connection->retire();
}

void WorkerCluster::report_pipelines(const EndpointPipeline& pipeline, EndpointReport& out) const {
    out.pipelines = static_cast<std::uint32_t>(pipeline.connections.size());
    for (const UpstreamPipeline* connection : pipeline.connections)
        out.pipeline_depth += connection->pipeline().in_flight();
    out.stalls = pipeline.stalls;
    if (pipeline.support.unfit() && !pipeline.support.can_pipeline(loop_.now()))
        out.fallback = policy::to_text(*pipeline.support.unfit());
}

}  // namespace outrider::proxy
