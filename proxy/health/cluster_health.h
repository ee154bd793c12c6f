// Holds the health of a cluster's endpoints for the whole process. HealthChecker records the results of
// active checks here, and workers record the results of requests.
//
// All workers share this state, so an endpoint is ejected after `consecutive_failures` failures in total
// rather than per worker. A successful request costs a few atomic loads; only state changes take the lock.
//
// An endpoint is usable unless it is in one of these states:
//   * new: it waits for its first check
//   * cold: its program runs only while this sidecar leads, and is not up
//   * unhealthy: it failed its checks, or refused a request's connection
//   * ejected: too many requests to it failed in a row (outlier.h)
//   * avoided: an operator has marked it through gossip
//
// Invariants:
//   * an endpoint is ejected, and stays ejected, only while another endpoint is usable
//   * a busy endpoint, which times out but still completes responses, counts as unhealthy. It gets requests
//     only while no endpoint is usable
//   * at most half of the endpoints are avoided, and none while all others are unhealthy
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
#include "filters/routing/weight.h"
#include "proxy/health/endpoint_address.h"
#include "proxy/health/outlier.h"

namespace outrider::proxy {

// Holds one endpoint's state, which any thread may read. ClusterHealth changes it.
class EndpointHealth {
  public:
    bool usable() const { return bits_.load(std::memory_order_relaxed) == 0; }
    bool unhealthy() const { return (bits_.load(std::memory_order_relaxed) & kUnhealthy) != 0; }
    bool ejected() const { return (bits_.load(std::memory_order_relaxed) & kEjected) != 0; }
    bool avoided() const { return (bits_.load(std::memory_order_relaxed) & kAvoided) != 0; }

    // Returns true if a cold standby's program does not run, or has not passed a check since its start.
    bool cold() const { return (bits_.load(std::memory_order_relaxed) & kCold) != 0; }

    // Returns true if a request could not connect, and no check has completed since.
    bool refused() const { return (bits_.load(std::memory_order_relaxed) & kRefused) != 0; }

    // Returns true if a sidecar of another service has refused a request, and no check has passed since.
    bool misdirected() const { return (bits_.load(std::memory_order_relaxed) & kMisdirected) != 0; }

    // Returns true if only timeouts have made the endpoint unhealthy, while it still completes responses.
    bool busy() const { return (bits_.load(std::memory_order_relaxed) & kBusy) != 0; }

    // Returns the weight for load balancing, which falls while requests fail or get 429.
    std::uint32_t weight() const { return filters::weight_after(errors_.load(std::memory_order_relaxed)); }

    // Records a complete response with a status below 500. Only the first call after a check writes to the
    // shared cache line.
    void record_response() {
        if (!responded_.load(std::memory_order_relaxed)) responded_.store(true, std::memory_order_relaxed);
    }

    // Records a successful connect, or any response. Few calls write to the shared cache line.
    void record_sign_of_life(Instant now) {
        if (alive_at_.load(std::memory_order_relaxed) < now - std::chrono::milliseconds(100))
            alive_at_.store(now, std::memory_order_relaxed);
    }

    // Records the headers of any response. Few calls write to the shared cache line.
    void record_head(Instant now) {
        if (head_at() < now - std::chrono::milliseconds(100)) head_at_.store(now, std::memory_order_relaxed);
    }
    Instant head_at() const { return head_at_.load(std::memory_order_relaxed); }

    // Returns true if record_response() has run since the previous call.
    bool take_responded() { return responded_.exchange(false, std::memory_order_relaxed); }

    // Returns a number that grows when the endpoint begins to refuse connections. A connection of an
    // older generation must never be reused: it leads to a stopping process, and may keep that
    // process from exiting.
    std::uint32_t generation() const { return generation_.load(std::memory_order_relaxed); }

    // Returns how many probes from ClusterHealth::request_probe() have ended.
    std::uint32_t probes_ended() const { return probes_ended_.load(); }

    // Returns true if the endpoint refused or closed the last of those probes.
    bool probe_refused() const { return probe_refused_.load(); }

    // Records that the endpoint has responded to pipelined requests out of order, which is never forgotten.
    // Returns true at the first call.
    bool record_reordering() { return !reorders_.exchange(true, std::memory_order_relaxed); }
    bool reorders() const { return reorders_.load(std::memory_order_relaxed); }

    // Records whether the endpoint has lately failed to echo the ID of a request on a pipelined connection.
    void set_omits_echo(bool omits) { omits_echo_.store(omits, std::memory_order_relaxed); }
    bool omits_echo() const { return omits_echo_.load(std::memory_order_relaxed); }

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

    // These two write to the shared cache line only if the count changes.
    void count_error() {
        if (errors_.load(std::memory_order_relaxed) < filters::kErrorsCounted)
            errors_.fetch_add(1, std::memory_order_relaxed);
    }
    void restore_weight() {
        if (errors_.load(std::memory_order_relaxed) != 0) errors_.store(0, std::memory_order_relaxed);
    }

    std::atomic<std::uint8_t> bits_{0};
    std::atomic<std::uint32_t> errors_{0};  // failures and 429s in a row
    std::atomic<std::uint32_t> streak_{0};  // failures in a row
    std::atomic<std::uint32_t> generation_{0};
    // True from the end of an ejection until the next success. One failure then ejects the endpoint again.
    std::atomic<bool> probation_{false};
    std::atomic<std::uint32_t> probes_ended_{0};
    std::atomic<bool> probe_refused_{false};
    std::atomic<bool> responded_{false};
    std::atomic<bool> reorders_{false};
    std::atomic<bool> omits_echo_{false};
    std::atomic<Instant> alive_at_{Instant::min()};
    std::atomic<Instant> head_at_{Instant::min()};

    // These members are guarded by ClusterHealth::mutex_.
    bool probe_requested_ = false;
    bool times_out_ = false;
    std::string id_;
    OutlierHandle outlier_{};
    std::string unhealthy_reason_;
    std::string ejected_reason_;
    WallTime checked_since_{};  // last change by a check
    WallTime ejected_since_{};
    bool removed_ = false;
};

// Copies one endpoint's state for the admin API, the metrics and readiness.
struct EndpointStatus {
    std::string id;

    // The state is "healthy", "new", "cold", "unhealthy", "ejected" or "avoided".
    const char* state = "healthy";

    std::string reason;  // empty when healthy

    // The last check or ejection changed the state at this time. It is 0 if none has.
    WallTime since{};

    std::uint64_t ejections = 0;
    std::uint32_t weight = filters::kFullWeight;
    bool usable = true;
    bool busy = false;
    bool times_out = false;  // unhealthy by timeouts alone
    bool cold = false;
    bool unchecked = false;     // the state is "new"
    bool avoided = false;       // never set while cold
    bool reorders = false;      // see record_reordering()
    bool omits_echo = false;    // see set_omits_echo()
    std::string start_failure;  // see record_start_failure()
};

// Says how an unhealthy endpoint fails its checks.
struct Symptoms {
    bool only_timeouts = false;
    bool responds = false;  // it still completes responses
};

class ClusterHealth {
  public:
    // `on_changed` runs after each change of health, on the thread that made the change, and
    // without the lock.
    ClusterHealth(std::string name, std::function<void(const std::string& cluster)> on_changed);

    // --- main thread

    // Adopts the settings of a reload. Removing [cluster.health] also discards the results of its checks.
    void configure(const config::ClusterSettings& settings);

    // Replaces the endpoints, and returns their states in the order of `ids`. An endpoint that stays
    // keeps its state.
    std::vector<std::shared_ptr<EndpointHealth>> set_members(const std::vector<std::string>& ids);

    // Records the state after a check. `healthy` is HealthDetector's decision. `reason` says why this check
    // failed, and is empty if it passed.
    void record_check(EndpointHealth& endpoint, bool healthy, std::string reason, Instant now, WallTime wall,
                      Symptoms symptoms = {});

    // Forgets the health of a process that has ended. The endpoint is cold until record_check().
    void mark_cold(EndpointHealth& endpoint);

    // Records why a cold endpoint fails its check. `reason` is empty while the starting program
    // does not listen.
    void record_start_failure(EndpointHealth& endpoint, std::string reason);

    // Advances the endpoint's generation(). Call it for the first of a series of refused checks.
    void record_refused_check(EndpointHealth& endpoint);

    // Returns the endpoints that were passed to request_probe() since the last call. Each
    // needs an end_probe().
    std::vector<EndpointAddress> take_probe_requests();

    void end_probe(EndpointHealth& endpoint, bool refused);

    // Avoids the endpoints whose ids are in `marked`, in that order, up to half of all endpoints. Call it
    // again when the endpoints or their health change.
    void avoid(const std::vector<std::string>& marked, Instant now);

    // Ends the expired ejections. Returns when the next one expires, or nullopt if no endpoint is ejected.
    std::optional<Instant> end_ejections(Instant now);

    // Returns true if any endpoint is usable, apart from `except`, which may be null.
    bool has_usable(const EndpointHealth* except) const;

    std::vector<EndpointStatus> statuses() const;
    std::uint64_t ejections() const { return ejections_.load(std::memory_order_relaxed); }

    // Counts the ejections that were skipped, because too few endpoints would have remained.
    std::uint64_t ejections_refused() const { return ejections_refused_.load(std::memory_order_relaxed); }

    // --- any thread

    // Returns a number that grows after each change of usability. So a worker can validate its list of usable
    // endpoints with one comparison.
    std::uint64_t version() const { return version_.load(std::memory_order_acquire); }

    // Tells all workers that a limit of the cluster keeps requests out. overflows() is then
    // true until `until`.
    void record_overflow(Instant until) { overflows_until_.store(until, std::memory_order_relaxed); }

    bool overflows(Instant now) const { return now < overflows_until_.load(std::memory_order_relaxed); }

    // Records a successful request, which ends the endpoint's failure streak and its probation. A 429 is
    // `throttled`: it shows that the endpoint works, but lowers its weight, because another may have room.
    void on_success(EndpointHealth& endpoint, bool throttled) {
        if (throttled) {
            endpoint.count_error();
        } else {
            endpoint.restore_weight();
        }
        if (endpoint.streak_.load(std::memory_order_relaxed) != 0)
            endpoint.streak_.store(0, std::memory_order_relaxed);
        if (endpoint.probation_.load(std::memory_order_relaxed)) [[unlikely]]
            end_probation(endpoint);
    }

    // Records a failed request, and ejects the endpoint at the threshold. `reason` is a few words
    // for the log.
    void on_failure(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        endpoint.count_error();
        const std::uint32_t threshold = threshold_.load(std::memory_order_relaxed);
        if (threshold == 0) return;  // no outlier detection
        const std::uint32_t streak = endpoint.streak_.fetch_add(1, std::memory_order_relaxed) + 1;
        if (streak >= threshold || endpoint.probation_.load(std::memory_order_relaxed))
            eject(endpoint, streak, reason, now, wall);
    }

    // Makes the endpoint unhealthy, because it refused a request's connection. One refusal is enough, since
    // the next request would fail too.
    void on_refused(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        if (endpoint.unhealthy() && !endpoint.busy()) return;
        endpoint.generation_.fetch_add(1, std::memory_order_relaxed);
        mark_refused(endpoint, Refusal::kRefused, reason, now, wall);
    }

    // Works like on_refused(), but the open connections stay in use, because the endpoint may
    // only be overloaded. The last usable endpoint stays until it has shown no sign of life for kSilenceMax.
    static constexpr Duration kSilenceMax = std::chrono::seconds(5);
    void on_connect_timeout(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        if (!endpoint.unhealthy()) mark_refused(endpoint, Refusal::kTimeout, reason, now, wall);
    }

    // Makes the endpoint unhealthy, because a sidecar of another service has its address. Such an endpoint
    // gets no requests even in panic mode.
    void on_misdirected(EndpointHealth& endpoint, std::string_view reason, Instant now, WallTime wall) {
        mark_refused(endpoint, Refusal::kMisdirected, reason, now, wall);
    }

    // Calls on_changed although nothing has changed. The server then probes the service's port, and may close
    // the listeners that depend on it.
    void request_port_probe() const { on_changed_(name_); }

    // Asks the health checker to probe an endpoint that has closed a new connection, unless a
    // probe is pending. Returns the current probes_ended(). When the probe ends, that number grows
    // and on_changed runs.
    std::uint32_t request_probe(const EndpointAddress& endpoint);

  private:
    enum class Refusal : std::uint8_t { kRefused, kTimeout, kMisdirected };

    void eject(EndpointHealth& endpoint, std::uint32_t streak, std::string_view reason, Instant now,
               WallTime wall);
    void mark_refused(EndpointHealth& endpoint, Refusal refusal, std::string_view reason, Instant now,
                      WallTime wall);
    void end_probation(EndpointHealth& endpoint);

    // These functions require that the caller holds mutex_.
    bool usable_without(const EndpointHealth* endpoint) const;
    void uneject(EndpointHealth& endpoint);
    void keep_one_usable(Instant now);
    bool end_oldest_ejection(const EndpointHealth& failing, Instant now);

    const std::string name_;
    const std::function<void(const std::string&)> on_changed_;
    std::atomic<std::uint64_t> version_{1};
    // Holds `consecutive_failures`, or 0 without outlier detection.
    std::atomic<std::uint32_t> threshold_{0};
    std::atomic<std::uint64_t> ejections_{0};
    std::atomic<std::uint64_t> ejections_refused_{0};
    std::atomic<Instant> overflows_until_{Instant::min()};

    mutable std::mutex mutex_;
    OutlierPolicy outlier_;
    bool checked_ = false;  // the cluster has [cluster.health]

    // This is true if requests can wait until a new endpoint has passed a check.
    bool new_may_wait_ = false;

    std::vector<std::shared_ptr<EndpointHealth>> members_;
    std::vector<EndpointAddress> probe_requests_;  // at most one per endpoint
};

}  // namespace outrider::proxy
