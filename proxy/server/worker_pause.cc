// Does a worker's part of `outrider pause` (proxy/server/pause.h).
#include "proxy/server/worker.h"

namespace outrider::proxy {

namespace {
// Requests that are queued behind a refused batch make their calls at the end of the turn.
constexpr Duration kRefusalTime = std::chrono::milliseconds(10);
}  // namespace

void Worker::pause(const std::string& name) {
    loop_.post([this, name] {
        const uv::Loop::Event event(loop_);
        clusters_.at(name)->set_pause(ClusterPause::kHolding);
    });
}

void Worker::empty_paused(policy::StreamKind streams, std::function<void(std::size_t)> done) {
    loop_.post([this, streams, done = std::move(done)] {
        const uv::Loop::Event event(loop_);
        for_each_call([streams](Call& call) {
            if (call.cluster().paused() && call.stream_kind() <= streams) call.end_stream();
        });
        std::size_t count = 0;
        for (const auto& [name, cluster] : clusters_) {
            if (!cluster->paused()) continue;
            count += cluster->in_flight();
            if (cluster->in_flight() == 0) cluster->close_idle();
        }
        done(count);
    });
}

void Worker::resume(const std::string& name, bool refuse_held) {
    loop_.post([this, name, refuse_held] {
        const Ref<WorkerCluster> cluster = clusters_.at(name);
        cluster->set_pause(refuse_held ? ClusterPause::kRefusing : ClusterPause::kNone);
        for_each_call([&](Call& call) {
            if (&call.cluster() == cluster.get()) call.on_pause_ended();
        });
        if (!refuse_held) return;
        loop_.after(kRefusalTime, [cluster] {
            if (cluster->pause() == ClusterPause::kRefusing) cluster->set_pause(ClusterPause::kNone);
        });
    });
}

}  // namespace outrider::proxy
