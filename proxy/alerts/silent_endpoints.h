// Tells a frozen service from a slow request. Runs on the main thread.
//
// The kernel completes handshakes for a stopped process, so its port looks open, and a request that waits may
// just be slow. If a request has waited long, and its endpoint has sent no response meanwhile, this class
// therefore opens a connection to the endpoint, and sends FIN. A running server closes it at once. The probe
// sends no request, because one could have side effects. Its result never changes where requests go.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/member_timer.h"
#include "base/uv/loop.h"
#include "proxy/health/health_checker.h"
#include "proxy/telemetry/alert.h"
#include "proxy/telemetry/traffic_report.h"

namespace outrider::proxy {

class SilentEndpoints {
  public:
    explicit SilentEndpoints(uv::Loop& loop) : loop_(loop) {}

    // Starts the probes that are due, and forgets the endpoints that have left their clusters.
    void update(const LongWaits& waits, const HealthChecker& health);

    // Returns one alert for each cluster with an endpoint that has ignored its probe, and has not responded
    // since. The alert outlasts the requests that have caused the probe.
    std::vector<Alert> alerts();

  private:
    // Holds one connection open until the endpoint reacts in any way, even with a refusal.
    class Probe {
      public:
        Probe(EndpointAddress endpoint, Instant now) : endpoint_(std::move(endpoint)), began_(now) {}
        Probe(const Probe&) = delete;
        Probe& operator=(const Probe&) = delete;
        ~Probe() { close(); }

        void advance(Instant now);
        Instant began() const { return began_; }
        std::optional<Instant> ended() const { return ended_; }

      private:
        bool gets_reaction(Instant now);
        void close();

        const EndpointAddress endpoint_;
        const Instant began_;
        std::optional<Instant> ended_;
        int fd_ = -1;
        Instant opened_{};
        bool sent_fin_ = false;
        std::size_t refusals_ = 0;  // localhost has several addresses
    };

    void poll();

    uv::Loop& loop_;
    std::map<LongWaits::key_type, Probe> probes_;
    std::map<std::string, std::size_t> cluster_sizes_;  // for the clusters in probes_
    MemberTimer<&SilentEndpoints::poll> poll_timer_{*this};
};

}  // namespace outrider::proxy
