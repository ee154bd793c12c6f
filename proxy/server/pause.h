// Carries out `outrider pause` in the sidecar, as policy::Pause decides. Main thread only.
//
// The workers hold the requests of the paused clusters, whose health checks rest. So readiness and leadership
// stay as they were. After the command, each cluster resumes as soon as one of its endpoints responds.
//
// Invariant: at most one pause is in progress.
#pragma once

#include <cstddef>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/timer_wheel.h"
#include "base/uv/loop.h"
#include "proxy/request/pause_policy.h"

namespace outrider::proxy {

class Discovery;
class HealthChecker;
class Worker;
struct Snapshot;

class Pauses final : private Timer {
  public:
    struct Pause {
        std::string id;
        policy::Pause course;
        // Lists the clusters that have not responded yet.
        std::vector<std::string> clusters;
        WallTime since;
        std::size_t downloads = 0;  // open when the command began
    };

    // `snapshot` returns the configuration in use.
    Pauses(uv::Loop& loop, const std::vector<std::unique_ptr<Worker>>& workers, HealthChecker& health,
           const Discovery& discovery, std::function<const Snapshot&()> snapshot);

    // Checks the names. Without names it returns the application's clusters, or asks for names.
    Result<std::vector<std::string>> choose_clusters(std::vector<std::string> names) const;
    // Requires that current() is null. Each returned pause is valid until the next begin().
    const Pause& begin(std::vector<std::string> clusters, Duration timeout);
    // Takes kRenewed or kReleased. Returns null unless the id is that of a recent pause.
    const Pause* on_client_event(const std::string& id, policy::PauseEvent event);
    // Returns null unless a pause is in progress.
    const Pause* current() const;
    // Brings the timeout of the current pause forward to at most `time` from now.
    void end_within(Duration time);
    // Refuses the held requests, so that their keys are released. Call it before the workers stop.
    void close();

  private:
    void on_timeout(Instant now) override;
    void step(policy::PauseEvent event);
    void log_state() const;
    void ask_workers();
    void resume_responding_clusters();
    void resume(const std::string& cluster, bool refuse_held);

    uv::Loop& loop_;
    const std::vector<std::unique_ptr<Worker>>& workers_;
    HealthChecker& health_;
    const Discovery& discovery_;
    const std::function<const Snapshot&()> snapshot_;
    // Holds the newest pause last. A client may ask for its result after the next pause has begun.
    std::deque<Pause> recent_;
    std::size_t workers_asked_ = 0;  // their counts are outstanding
    std::size_t awaited_ = 0;        // sums of those counts
    std::size_t downloads_ = 0;
};

}  // namespace outrider::proxy
