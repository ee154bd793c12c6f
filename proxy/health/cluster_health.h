// Holds the health of a cluster's endpoints for the whole process: the results of checks, and passive
// ejection.
//
// Workers share it, so that an endpoint is ejected after `consecutive_failures` in total, not for each
// worker. A successful request costs an atomic load; only state changes take the lock.
//
// Invariants:
//   * an endpoint is usable when it is not new, cold, unhealthy, ejected or avoided. A new endpoint has not
//     passed a check yet. An unhealthy one failed a check or refused a request's connection; HealthChecker
//     probes it until a check passes
//   * no endpoint stays ejected, and none is ejected, while no other one is usable: a doubtful endpoint beats
//     none
//   * a busy endpoint is unhealthy, but gets requests while no endpoint is usable
//   * at most half of the endpoints are avoided, and none while all others are unhealthy
//   * version() grows with each change of usability, after it (release): a worker compares one number for a
//     pick
//   * on_changed is called after the change, from whichever thread made it, without the lock
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "base/time.h"
#include "config/settings/settings.h"
#include "proxy/health/endpoint_address.h"
#include "proxy/health/outlier.h"

namespace outrider::proxy {

class EndpointHealth {
  public:
    bool usable() const { return bits_.load(std::memory_order_relaxed) == 0; }
    bool unhealthy() const { return (bits_.load(std::memory_order_relaxed) & kUnhealthy) != 0; }
    bool ejected() const { return (bits_.load(std::memory_order_relaxed) & kEjected) != 0; }
    bool avoided() const { return (bits_.load(std::memory_order_relaxed) & kAvoided) != 0; }
    // True if a cold standby's program does not run, or has not passed a check since its start.
    bool cold() const { return (bits_.load(std::memory_order_relaxed) & kCold) != 0; }
    // True if a request could not connect, and no check has completed since.
    bool refused() const { return (bits_.load(std::memory_order_relaxed) & kRefused) != 0; }
    // True if a sidecar of another service has refused a request, and no check has passed since.
    bool misdirected() const { return (bits_.load(std::memory_order_relaxed) & kMisdirected) != 0; }
    // True if only timeouts have made the endpoint unhealthy, while it still completes responses.
    bool busy() const { return (bits_.load(std::memory_order_relaxed) & kBusy) != 0; }
    // Records a complete response below 500. Only the first one after a check writes the shared cache line.
    void record_response() {
        if (!responded_.load(std::memory_order_relaxed)) responded_.store(true, std::memory_order_relaxed);
    }
    // Returns true if such a response was recorded since the previous call.
    bool take_responded() { return responded_.exchange(false, std::memory_order_relaxed); }
    // Grows when the endpoint begins to refuse connections. Older connections lead to a process that has
    // stopped listening, and may keep it from exiting. So they must not be reused, even after the endpoint's
    // return.
    std::uint32_t generation() const { return generation_.load(std::memory_order_relaxed); }
    // Counts the probes of ClusterHealth::request_probe() that have ended, and gives the last one's result.
    std::uint32_t probes_ended() const { return probes_ended_.load(); }
    bool probe_refused() const { return probe_refused_.load(); }

  private:
    friend class ClusterHealth;
    static constexpr std::uint8_t kUnhealthy = 1;
    static constexpr std::uint8_t kEjected = 2;
    static constexpr std::uint8_t kRefused = 4;  // beside kUnhealthy
    static constexpr std::uint8_t kNew = 8;      // no check has completed yet
    static constexpr std::uint8_t kAvoided = 16;
    static constexpr std::uint8_t kCold = 32;
    static constexpr std::uint8_t kMisdirected = 64;  // beside kUnhealthy
    static constexpr std::uint8_t kBusy = 128;        // beside kUnhealthy

    void set(int bits) { bits_.fetch_or(static_cast<std::uint8_t>(bits), std::memory_order_relaxed); }
    void clear(int bits) { bits_.fetch_and(static_cast<std::uint8_t>(~bits), std::memory_order_relaxed); }

    std::atomic<std::uint8_t> bits_{0};
    std::atomic<std::uint32_t> streak_{0};  // failures in a row
    std::atomic<std::uint32_t> generation_{0};
    std::atomic<bool> probation_{false};  // unejected, no response yet
    std::atomic<std::uint32_t> probes_ended_{0};
    std::atomic<bool> probe_refused_{false};
    std::atomic<bool> responded_{false};
    // Under the cluster's lock.
    bool probe_requested_ = false;
    std::string id_;
    policy::OutlierHandle outlier_{};
    std::string unhealthy_reason_;
    std::string ejected_reason_;
    WallTime checked_since_{};  // last change by a check
    WallTime ejected_since_{};
    bool removed_ = false;
};

struct EndpointStatus {
    std::string id;
    const char* state = "healthy";  // or new, cold, unhealthy, ejected, avoided
    std::string reason;             // empty when healthy
    WallTime since{};               // 0: since first seen
    std::uint64_t ejections = 0;
    bool usable = true;
    bool busy = false;
    bool cold = false;          // not usable, and that is no fault
    std::string start_failure;  // see record_start_failure()
};

class ClusterHealth {
  public:
    ClusterHealth(std::string name, std::function<void(const std::string& cluster)> on_changed);

    // --- main thread
    void configure(const config::ClusterSettings& settings);
    // Sets the current endpoints. Those that stay keep their state.
    std::vector<std::shared_ptr<EndpointHealth>> set_members(const std::vector<std::string>& ids);
    void record_check(EndpointHealth& endpoint, bool healthy, std::string reason, Instant now, WallTime wall,
                      bool busy = false);
    // Forgets the health of a process that has ended. The endpoint is cold until record_check().
    void mark_cold(EndpointHealth& endpoint);
    // Says why a cold endpoint fails its check. Empty while the starting program does not listen.
    void record_start_failure(EndpointHealth& endpoint, std::string reason);
    // A check was refused, and the previous one was not.
    void record_refused_check(EndpointHealth& endpoint);
    std::vector<EndpointAddress> take_probe_requests();
    void end_probe(EndpointHealth& endpoint, bool refused);
    // Takes the endpoints that operators have marked, oldest first. Call it again when endpoints or their
    // health change.
    void avoid(const std::vector<std::string>& marked, Instant now);
    // Ends the expired ejections, and returns when the next one expires.
    std::optional<Instant> end_ejections(Instant now);
    std::vector<EndpointStatus> statuses() const;
    std::uint64_t ejections() const { return ejections_.load(std::memory_order_relaxed); }
    std::uint64_t ejections_refused() const { return refused_.load(std::memory_order_relaxed); }

    // --- any thread
    std::uint64_t version() const { return version_.load(std::memory_order_acquire); }
    // A limit keeps requests out until then, so the resting clients of all workers must give way.
    void record_overflow(Instant until) { overflows_until_.store(until, std::memory_order_relaxed); }
    bool overflows(Instant now) const { return now < overflows_until_.load(std::memory_order_relaxed); }
    void on_success(EndpointHealth& endpoint) {
        if (endpoint.streak_.load(std::memory_order_relaxed) != 0)
            endpoint.streak_.store(0, std::memory_order_relaxed);
        if (endpoint.probation_.load(std::memory_order_relaxed)) [[unlikely]]
            end_probation(endpoint);
    }
    // `reason`: what went wrong, in a few words.
    void on_failure(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        const std::uint32_t threshold = threshold_.load(std::memory_order_relaxed);
        if (threshold == 0) return;  // no outlier detection
        const std::uint32_t streak = endpoint.streak_.fetch_add(1, std::memory_order_relaxed) + 1;
        if (streak >= threshold || endpoint.probation_.load(std::memory_order_relaxed))
            eject(endpoint, streak, reason, now, wall);
    }
    // A request could not connect. One refusal is enough: nothing was sent, and the next request would fail
    // too.
    void on_refused(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        if (endpoint.unhealthy() && !endpoint.busy()) return;
        endpoint.generation_.fetch_add(1, std::memory_order_relaxed);
        mark_refused(endpoint, Refusal::kRefused, reason, now, wall);
    }
    // The endpoint may only be overloaded, so its connections stay.
    void on_connect_timeout(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        if (!endpoint.unhealthy()) mark_refused(endpoint, Refusal::kTimeout, reason, now, wall);
    }
    // A sidecar of another service has refused a request. Unlike other refusals, this one also counts in
    // panic.
    void on_misdirected(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        mark_refused(endpoint, Refusal::kMisdirected, reason, now, wall);
    }
    // Calls on_changed without a change, which makes the server probe a port that its own port follows.
    void request_port_probe() const { on_changed_(name_); }
    // Asks the health checker to probe an endpoint that has closed a new connection, unless it does so
    // already. Returns probes_ended() as it is until that probe ends. on_changed announces the end.
    std::uint32_t request_probe(const EndpointAddress& endpoint);

  private:
    enum class Refusal : std::uint8_t { kRefused, kTimeout, kMisdirected };

    void eject(EndpointHealth& endpoint, std::uint32_t streak, std::string_view reason, Instant now,
               WallTime wall);
    void mark_refused(EndpointHealth& endpoint, Refusal refusal, std::string_view reason, Instant now,
                      WallTime wall);
    void end_probation(EndpointHealth& endpoint);
    // These need the lock.
    bool usable_without(const EndpointHealth* endpoint) const;
    void uneject(EndpointHealth& endpoint);
    void keep_one_usable(Instant now);

    const std::string name_;
    const std::function<void(const std::string&)> on_changed_;
    std::atomic<std::uint64_t> version_{1};
    std::atomic<std::uint32_t> threshold_{0};
    std::atomic<std::uint64_t> ejections_{0};
    std::atomic<std::uint64_t> refused_{0};
    std::atomic<Instant> overflows_until_{Instant::min()};

    mutable std::mutex mutex_;
    policy::OutlierPolicy outlier_;
    bool checked_ = false;  // by active checks
    // True if requests can wait until a new endpoint has passed a check.
    bool new_may_wait_ = false;
    std::vector<std::shared_ptr<EndpointHealth>> members_;
    std::vector<EndpointAddress> probe_requests_;  // at most one for each endpoint
};

}  // namespace outrider::proxy
