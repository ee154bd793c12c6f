// Does a worker's part of `outrider pause` (proxy/server/pause.h).
#include "proxy/server/worker.h"

namespace outrider::proxy {

namespace {
// After a failed pause, a cluster rejects its held requests, and keeps rejecting new requests for this long.
// The extra time catches the requests that are queued behind a held batch. They reach the cluster only at the
// end of the loop iteration, after the held requests have been rejected.
constexpr Duration kRefusalTime = std::chrono::milliseconds(10);
}  // namespace

void Worker::pause(const std::string& name) {
    loop_.post([this, name] {
        const uv::Loop::Event event(loop_);
        clusters_.at(name)->set_pause(ClusterPause::kHoldingUnsafe);
    });
}

void Worker::apply_pause_stage(PauseStage stage, std::function<void(std::size_t, std::size_t)> done) {
    loop_.post([this, stage, done = std::move(done)] {
        const uv::Loop::Event event(loop_);
        for (const auto& [name, cluster] : clusters_) {
            if (stage.holds_all && cluster->pause() == ClusterPause::kHoldingUnsafe)
                cluster->set_pause(ClusterPause::kHolding);
        }

        std::size_t awaited = 0;
        std::size_t downloads = 0;
        for_each_call([&](Call& call) {
            if (!call.cluster().paused()) return;
            if (call.is_download()) ++downloads;
            if (call.on_pause_stage(stage)) ++awaited;
        });
        for (const auto& [name, cluster] : clusters_) {
            if (awaited == 0 && cluster->holds_all()) cluster->close_idle();
        }
        done(awaited, downloads);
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
