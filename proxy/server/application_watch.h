// Finds out whether the application's clusters respond, for policy::Readiness. Main thread only.
//
// A cluster with [cluster.health] is judged by its checks. Any other cluster gets a TCP connection each
// second, except while requests keep connections to it open. These probes begin with start(), so an
// application whose readiness is of no interest never sees one.
//
// Unlike a health check, a probe never takes an endpoint out of use. A probe that times out proves nothing,
// because a busy application may accept late.
#pragma once

#include <cstddef>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "base/uv/loop.h"
#include "proxy/health/health_checker.h"
#include "proxy/health/readiness.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::proxy {

class ApplicationWatch final : private Timer {
  public:
    // `changed` runs after each round of probes, and at least each second once start() was called.
    ApplicationWatch(uv::Loop& loop, const HealthChecker& health, std::function<void()> changed)
        : loop_(loop), health_(health), changed_(std::move(changed)) {}

    // The snapshot must live until the next call.
    void configure(const Snapshot& snapshot);
    // Begins to probe, unless it has begun. `then` runs once the first probes have ended, perhaps at once.
    void start(std::function<void()> then = {});
    // Before start(), asks the kernel whether anything listens on the clusters' ports. So the page and the
    // metrics see a dead application, while a running one still gets no probe.
    void look();
    bool watches(const std::string& cluster) const { return clusters_.contains(cluster); }
    bool probed() const { return probed_; }
    std::vector<policy::Readiness::Dependency> dependencies() const;
    // The loop must run one more turn afterwards.
    void close();

  private:
    struct Watched {
        const ClusterEntry* cluster = nullptr;
        bool listens = false;  // by the last conclusive round
        bool absent = false;   // by the last look()
        bool hidden = false;   // listens, but is not listed
        std::string failure{};
    };
    void on_timeout(Instant now) override;
    void probe(const std::string& name);
    void end_round();
    policy::Readiness::Dependency describe(const std::string& name, const Watched& watched) const;

    uv::Loop& loop_;
    const HealthChecker& health_;
    const std::function<void()> changed_;
    std::map<std::string, Watched> clusters_;  // by name
    std::vector<http::Fetch> probes_;          // of the current round
    std::vector<http::Fetch> confirmations_;   // of the last look()
    std::size_t pending_ = 0;
    std::vector<std::function<void()>> waiting_;  // bounded by the admin connections
    bool started_ = false;
    bool probed_ = false;  // the first round has ended
};

}  // namespace outrider::proxy
