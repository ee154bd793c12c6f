#include "proxy/server/pause.h"

#include <algorithm>
#include <set>
#include <utility>

#include <fmt/ranges.h>

#include "base/check.h"
#include "base/contains.h"
#include "base/log.h"
#include "base/units.h"
#include "proxy/discovery/discovery.h"
#include "proxy/health/health_checker.h"
#include "proxy/server/worker.h"

namespace outrider::proxy {

namespace {
constexpr Duration kPauseTick = std::chrono::milliseconds(20);
constexpr std::size_t kRecentPausesMax = 16;

bool is_configured(const Snapshot& snapshot, const std::string& cluster) {
    return contains(snapshot.settings.clusters, cluster, &config::ClusterSettings::name);
}
}  // namespace

Pauses::Pauses(uv::Loop& loop, const std::vector<std::unique_ptr<Worker>>& workers, HealthChecker& health,
               const Discovery& discovery, std::function<const Snapshot&()> snapshot)
    : loop_(loop),
      workers_(workers),
      health_(health),
      discovery_(discovery),
      snapshot_(std::move(snapshot)) {}

// Remote clusters are not paused by default, because the service may call them through this sidecar. If those
// calls were held, the service could neither finish its requests nor start.
Result<std::vector<std::string>> Pauses::choose_clusters(std::vector<std::string> names) const {
    for (const std::string& name : names) {
        if (!is_configured(snapshot_(), name)) return Error{"no cluster is named " + name};
    }
    if (!names.empty()) return names;

    const std::set<std::string>& routed = snapshot_().reachable_names;
    const auto endpoints = discovery_.endpoints();
    for (const std::string& name : routed) {
        const std::vector<EndpointAddress>& all = *endpoints.at(name);
        const bool local =
            !all.empty() && std::ranges::all_of(all, is_local_address, &EndpointAddress::address);
        if (local || routed.size() == 1) names.push_back(name);
    }
    if (names.empty())
        return Error{"no route forwards to a cluster on this machine; specify one with --cluster"};
    return names;
}

const Pauses::Pause& Pauses::begin(std::vector<std::string> clusters, Duration timeout) {
    require(current() == nullptr, "one pause is in progress at a time");
    log_info("pause: holding the requests of cluster {} for at most {}",
             fmt::format("{}", fmt::join(clusters, ", ")), outrider::to_string(timeout));
    for (const std::string& cluster : clusters) {
        health_.set_paused(cluster, /*paused=*/true);
        for (const auto& worker : workers_)
            worker->pause(cluster);
    }

    if (recent_.size() == kRecentPausesMax) recent_.pop_front();
    recent_.push_back({.id = fmt::format("{:016x}", uv::random_seed()),
                       .progress = proxy::Pause(loop_.now(), timeout),
                       .clusters = std::move(clusters),
                       .since = loop_.wall()});
    workers_asked_ = 0;
    loop_.schedule(*this, Duration(0));
    return recent_.back();
}

const Pauses::Pause* Pauses::on_client_event(const std::string& id, PauseEvent event) {
    const auto found = std::ranges::find(recent_, id, &Pause::id);
    if (found == recent_.end()) return nullptr;
    if (&*found == current()) step(event);
    return &*found;
}

const Pauses::Pause* Pauses::current() const {
    return recent_.empty() || recent_.back().progress.over() ? nullptr : &recent_.back();
}

void Pauses::end_within(Duration time) {
    if (current() == nullptr) return;
    recent_.back().progress.end_by(loop_.now() + time);
    step(PauseEvent::kTick);
}

void Pauses::close() {
    if (current() == nullptr) return;
    for (const std::string& cluster : recent_.back().clusters)
        resume(cluster, /*refuse_held=*/true);
    loop_.cancel(*this);
    recent_.pop_back();
}

void Pauses::on_timeout(Instant) {
    loop_.schedule(*this, kPauseTick);
    step(PauseEvent::kTick);
    const PauseState state = recent_.back().progress.state();
    // Keep polling the workers while downloads are open. A download that ends during the command leaves an
    // idle connection, which the workers must close so that it cannot keep the service from exiting.
    const bool downloading = state == PauseState::kPaused && downloads_ != 0;
    if ((state == PauseState::kWaiting || downloading) && workers_asked_ == 0) ask_workers();
    if (state == PauseState::kResuming) resume_responding_clusters();
}

void Pauses::step(PauseEvent event) {
    Pause& newest = recent_.back();
    const PauseState before = newest.progress.state();
    if (newest.progress.step(loop_.now(), event) == before) return;
    if (before == PauseState::kPaused && !newest.progress.over() && event != PauseEvent::kReleased)
        log_warning("pause: `outrider pause` has disconnected, and its command may still be running");
    log_state();
    if (!newest.progress.over()) return;
    loop_.cancel(*this);
    for (const std::string& cluster : newest.clusters)
        resume(cluster, newest.progress.refuses_held());
}

void Pauses::log_state() const {
    switch (recent_.back().progress.state()) {
        case PauseState::kWaiting:
            return;
        case PauseState::kPaused:
            log_info("pause: the command may run; open downloads: {}", recent_.back().downloads);
            return;
        case PauseState::kResuming:
            log_info("pause: waiting for the service to respond");
            return;
        case PauseState::kResumed:
            log_info("pause: the service is responding; resumed");
            return;
        case PauseState::kCanceled:
            log_info("pause: canceled before the command ran; resumed");
            return;
        case PauseState::kBusy:
            log_warning(
                "pause: requests in flight did not finish in time; resumed without running the command");
            return;
        case PauseState::kCommandTimeout:
            log_warning("pause: the command did not finish in time; held requests get 503; resumed");
            return;
        case PauseState::kNoResponse:
            log_warning("pause: the service did not respond in time; held requests get 503; resumed");
            return;
    }
}

// Asks each worker how many upstream calls the pause must still wait for. The workers respond at different
// times, but adding up their counts is safe. Once a cluster holds all requests, it starts no new calls, so a
// worker that has reported 0 stays at 0.
void Pauses::ask_workers() {
    workers_asked_ = workers_.size();
    awaited_ = 0;
    downloads_ = 0;

    const PauseStage stage = recent_.back().progress.stage(loop_.now());
    const auto add = [this, stage, id = recent_.back().id](std::size_t awaited, std::size_t downloads) {
        if (current() == nullptr || current()->id != id) return;
        awaited_ += awaited;
        downloads_ += downloads;
        --workers_asked_;
        if (workers_asked_ != 0 || awaited_ != 0 || current()->progress.state() != PauseState::kWaiting)
            return;
        recent_.back().downloads = downloads_;
        step(stage.holds_all ? PauseEvent::kEmptied : PauseEvent::kUnsafeEnded);
    };

    for (const auto& worker : workers_) {
        worker->apply_pause_stage(stage, [this, add](std::size_t awaited, std::size_t downloads) {
            loop_.post([add, awaited, downloads] { add(awaited, downloads); });
        });
    }
}

void Pauses::resume_responding_clusters() {
    std::vector<std::string>& clusters = recent_.back().clusters;
    for (const std::string& cluster : std::exchange(clusters, {})) {
        // The command may have reloaded the sidecar and removed the cluster.
        if (!is_configured(snapshot_(), cluster) || health_.poll_restart(cluster)) {
            resume(cluster, /*refuse_held=*/false);
        } else {
            clusters.push_back(cluster);
        }
    }
    if (clusters.empty()) step(PauseEvent::kResponded);
}

void Pauses::resume(const std::string& cluster, bool refuse_held) {
    health_.set_paused(cluster, /*paused=*/false);
    for (const auto& worker : workers_)
        worker->resume(cluster, refuse_held);
}

}  // namespace outrider::proxy
