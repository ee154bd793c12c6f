#include "proxy/health/health_checker.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/uv/acceptor.h"
#include "filters/retry/attempt_result.h"
#include "proxy/health/health_detector.h"
#include "proxy/health/port_probe.h"

namespace outrider::proxy {

namespace {
constexpr int kProberResultIntervals = 3;  // lifetime of a prober's result
// A prober that cannot reach an endpoint must not keep it unhealthy for all sidecars. So callers check it
// after this many intervals.
constexpr int kDoubtIntervals = 10;
// A cold standby's starting program is checked this often, because all requests of its group wait for it.
constexpr Duration kStartProbeWaitMax = std::chrono::milliseconds(100);

// Returns the check for an endpoint that refused a connection in a cluster without [cluster.health].
config::HealthSettings tcp_check_settings() {
    config::HealthSettings settings;
    settings.kind = config::HealthKind::kTcp;
    settings.interval = std::chrono::seconds(1);
    settings.timeout = std::chrono::seconds(1);
    return settings;
}

policy::HealthLimits detector_limits(const config::HealthSettings& s) {
    return {.unhealthy_after = s.unhealthy_after, .healthy_after = s.healthy_after};
}
}  // namespace

// Probes one endpoint periodically.
class HealthChecker::Check final : private Timer {
  public:
    Check(HealthChecker& checker, Cluster& cluster, const EndpointAddress& endpoint,
          std::shared_ptr<EndpointHealth> health);
    bool known() const { return detector_.known() || health_->cold(); }
    void configure();
    // Notices that a request could not connect to the endpoint.
    void notice_refusal();
    void on_pause_changed();
    void on_cold_changed();
    // A reload may change how an endpoint with the same id is reached.
    void set_endpoint(const EndpointAddress& endpoint) { endpoint_ = endpoint; }
    void on_prober_results(const std::map<std::uint64_t, bool>& results);

  private:
    void on_timeout(Instant now) override;
    void send_probe();
    void probe_own_port();
    bool shared() const;
    void update_subject();
    bool prober_says(bool healthy) const;
    void on_result(ProbeResult result, const std::string& reason);
    Duration wait() const;
    void arm();

    HealthChecker& checker_;
    Cluster& cluster_;
    EndpointAddress endpoint_;
    std::shared_ptr<EndpointHealth> health_;
    policy::HealthDetector detector_;
    http::Fetch probe_;
    Instant next_probe_{};
    Instant out_since_{};
    std::string last_reason_;
    std::string check_with_position_;  // a Cluster::signature
    Instant probed_at_{};
    bool own_port_refused_ = false;  // only with `port`
    std::uint64_t subject_ = 0;
    bool last_refused_ = false;
    bool only_timeouts_ = true;  // since it was last healthy
    bool prober_healthy_ = false;
    Instant prober_result_until_{};
};

class HealthChecker::Cluster final : private Timer {
  public:
    Cluster(HealthChecker& checker, const config::ClusterSettings& settings)
        : checker_(checker),
          name_(settings.name),
          health_(std::make_shared<ClusterHealth>(settings.name, [&checker](const std::string& name) {
              // Any thread may call this; the checker outlives the workers.
              checker.loop_.post([&checker, name] { checker.changed(name); });
          })) {
        configure(settings);
    }

    void configure(const config::ClusterSettings& settings) {
        checked_ = settings.health.has_value();
        settings_ = settings.health.value_or(tcp_check_settings());
        protocol = settings.protocol;
        connect_timeout_ = settings.connect_timeout;
        signature =
            fmt::format("{} {} {} {} {} {} {} {} {} {} {} {}", name_, static_cast<int>(settings_.kind),
                        settings_.path, settings_.host, settings_.service, settings_.timeout.count(),
                        static_cast<int>(protocol), static_cast<int>(settings.tls), settings.server_name,
                        settings.ca, settings_.port, settings_.expect_body);
        for (const std::string& status : settings_.expect_status)
            signature.append("\n").append(status);
        for (const auto& [field, value] : settings_.headers)
            signature.append("\n").append(field).append(": ").append(value);
        health_->configure(settings);
        for (const auto& [id, check] : checks_)
            check->configure();
        check_members();  // for endpoints attached earlier
        arm();
    }

    EndpointSet attach(const EndpointSet& endpoints) {
        std::vector<std::string> ids;
        for (const EndpointAddress& e : *endpoints)
            ids.push_back(e.id);
        const auto health = health_->set_members(ids);
        if (!checker_.marked_.empty()) health_->avoid(checker_.marked_, checker_.loop_.now());
        auto set = std::make_shared<std::vector<EndpointAddress>>(*endpoints);
        for (std::size_t i = 0; i < set->size(); ++i)
            (*set)[i].health = health[i];
        members_ = set;
        check_members();
        // Fewer endpoints allow fewer ejections, so some ejections may end at once.
        arm();
        return set;
    }

    void arm() {
        if (const auto next = health_->end_ejections(checker_.loop_.now())) {
            checker_.loop_.schedule(*this, std::max(Duration(0), *next - checker_.loop_.now()));
        }
    }

    // Called when an endpoint became usable or unusable.
    void changed() {
        if (!checker_.marked_.empty()) health_->avoid(checker_.marked_, checker_.loop_.now());
        if (!checked_) check_members();
        for (const auto& [id, check] : checks_)
            check->notice_refusal();
        for (const EndpointAddress& endpoint : health_->take_probe_requests())
            probe_closing(endpoint);
        arm();
    }

    void on_prober_results(const std::map<std::uint64_t, bool>& results) {
        for (const auto& [id, check] : checks_)
            check->on_prober_results(results);
    }

    void probe_ports(bool followed) {
        if ((checked_ && !followed) || !members_) return;
        bool all_refuse = true;
        for (const EndpointAddress& endpoint : *members_) {
            const std::optional<bool> result = is_listening(endpoint.address);
            if (result == true) {
                listens = true;
                return;
            }
            all_refuse &= result.has_value();
        }
        if (!all_refuse) return;
        listens = false;
        if (!followed) return;
        // No request will find the endpoints dead, and a new process must not inherit their health.
        for (const EndpointAddress& endpoint : *members_)
            health_->on_refused(*endpoint.health, "connection refused", checker_.loop_.now(),
                                checker_.loop_.wall());
    }

    // Each call begins a probe of one endpoint, in turn.
    bool poll_restart() {
        if (members_ && !members_->empty()) probe_restart((*members_)[restart_turn_++ % members_->size()]);
        for (auto& [id, restart] : restarts_) {
            if (restart.responded || restart.port.poll(checker_.loop_.now())) return true;
        }
        return false;
    }

    void on_pause_changed() {
        restarts_.clear();
        for (const auto& [id, check] : checks_)
            check->on_pause_changed();
    }

    void on_cold_changed() {
        for (const auto& [id, check] : checks_)
            check->on_cold_changed();
    }

    bool settled() const {
        return std::all_of(checks_.begin(), checks_.end(), [](const auto& c) { return c.second->known(); });
    }
    bool checked() const { return checked_; }
    const EndpointSet& members() const { return members_; }
    const std::string& name() const { return name_; }
    const config::HealthSettings& settings() const { return settings_; }
    const std::shared_ptr<ClusterHealth>& health() const { return health_; }
    CheckReport count;
    // Names all settings that decide whether a check passes. A shared result counts only for the same check.
    std::string signature;
    config::Protocol protocol{};
    std::optional<bool> listens;  // by the last conclusive probe_ports()

  private:
    struct Restart {
        http::Fetch check;
        bool check_passed = false;
        bool responded = false;
        HalfCloseProbe port;
    };

    void on_timeout(Instant) override { arm(); }

    void probe_restart(const EndpointAddress& endpoint) {
        Restart& restart = restarts_[endpoint.id];
        if (restart.check.in_flight()) return;
        if (settings_.kind == config::HealthKind::kTcp || restart.check_passed)
            return restart.port.start(endpoint.address, checker_.loop_.now() + connect_timeout_);
        // A check on another port says nothing about the endpoint's own port.
        const bool decides = !checks_other_port(settings_, endpoint);
        restart.check =
            start_probe(checker_.loop_, settings_, endpoint, protocol,
                        [&restart, decides](ProbeResult result, const std::string&, const std::string&) {
                            restart.check_passed = result == ProbeResult::kPassed;
                            restart.responded = restart.check_passed && decides;
                        });
    }

    // A refusing endpoint is marked before the waiting requests learn the result.
    void probe_closing(const EndpointAddress& endpoint) {
        const auto done = [this, health = endpoint.health](const http::FetchResult& result) {
            const char* const refusal = result.failure ? refusal_reason(*result.failure) : nullptr;
            if (refusal != nullptr)
                health_->on_refused(*health, refusal, checker_.loop_.now(), checker_.loop_.wall());
            health_->end_probe(*health, refusal != nullptr);
            closing_probes_.erase(health.get());
        };
        // The target has no TLS options, because a handshake would send bytes.
        closing_probes_[endpoint.health.get()] = http::fetch(
            checker_.loop_, {.server = endpoint.address},
            {.connect_timeout = connect_timeout_, .connect_only = true, .stay_open = policy::kProbeTime},
            {.on_done = done});
    }

    // Checks all endpoints with [cluster.health], and otherwise only those that refused a connection.
    void check_members() {
        if (!members_) return;
        std::unordered_map<std::string, std::unique_ptr<Check>> next;
        for (const EndpointAddress& e : *members_) {
            if ((!checked_ && !e.health->unhealthy()) || next.contains(e.id)) continue;  // or listed twice
            std::unique_ptr<Check>& check = next[e.id];
            if (const auto known = checks_.find(e.id); known != checks_.end())
                check = std::move(known->second);
            if (!check) check = std::make_unique<Check>(checker_, *this, e, e.health);
            check->set_endpoint(e);
        }
        checks_ = std::move(next);
    }

    HealthChecker& checker_;
    std::string name_;
    std::shared_ptr<ClusterHealth> health_;
    bool checked_ = false;  // the cluster has [cluster.health]
    config::HealthSettings settings_;
    Duration connect_timeout_{};
    EndpointSet members_;
    std::map<const EndpointHealth*, http::Fetch> closing_probes_;
    std::map<std::string, Restart> restarts_;  // by endpoint id
    std::size_t restart_turn_ = 0;
    std::unordered_map<std::string, std::unique_ptr<Check>> checks_;  // by endpoint id
};

HealthChecker::Check::Check(HealthChecker& checker, Cluster& cluster, const EndpointAddress& endpoint,
                            std::shared_ptr<EndpointHealth> health)
    : checker_(checker),
      cluster_(cluster),
      endpoint_(endpoint),
      health_(std::move(health)),
      detector_(detector_limits(cluster.settings())) {
    update_subject();
    out_since_ = checker_.loop_.now();
    next_probe_ = out_since_ + policy::first_probe_wait(cluster_.settings().interval, checker_.random_);
    if (checker_.cold_.contains(cluster_.name())) cluster_.health()->mark_cold(*health_);
    arm();
}

void HealthChecker::Check::configure() {
    update_subject();
    detector_.configure(detector_limits(cluster_.settings()));
    next_probe_ = std::min(next_probe_, checker_.loop_.now() + cluster_.settings().interval);
    arm();
}

void HealthChecker::Check::notice_refusal() {
    const Instant now = checker_.loop_.now();
    if (!health_->refused()) return;
    own_port_refused_ = cluster_.settings().port != 0;
    const bool was_healthy = detector_.healthy();
    detector_.on_refused();
    if (!was_healthy) return;
    out_since_ = now;
    next_probe_ = std::min(next_probe_, now + policy::kReturnWaitMin);
    arm();
}

void HealthChecker::Check::on_pause_changed() {
    probe_.cancel();
    // A new process listens after the pause, so its first success decides.
    if (!detector_.healthy()) detector_.on_refused();
    out_since_ = next_probe_ = checker_.loop_.now();
    arm();
}

void HealthChecker::Check::on_cold_changed() {
    probe_.cancel();
    detector_ = policy::HealthDetector(detector_limits(cluster_.settings()));
    cluster_.health()->mark_cold(*health_);
    out_since_ = next_probe_ = checker_.loop_.now();
    arm();
}

bool HealthChecker::Check::shared() const {
    return checker_.sharing_.publish && cluster_.settings().prober == config::Prober::kEmergentLeader;
}

void HealthChecker::Check::update_subject() {
    const std::uint64_t subject = shared() ? checker_.sharing_.subject(cluster_.signature, endpoint_) : 0;
    if (subject != subject_) prober_result_until_ = {};
    subject_ = subject;
}

bool HealthChecker::Check::prober_says(bool healthy) const {
    return shared() && checker_.loop_.now() < prober_result_until_ && prober_healthy_ == healthy;
}

void HealthChecker::Check::on_prober_results(const std::map<std::uint64_t, bool>& results) {
    const auto entry = results.find(subject_);
    if (!shared() || entry == results.end()) return;
    const bool is_news = !prober_says(entry->second);
    prober_healthy_ = entry->second;
    prober_result_until_ = checker_.loop_.now() + kProberResultIntervals * cluster_.settings().interval;
    if (!is_news || prober_healthy_ == detector_.healthy()) return;
    next_probe_ = checker_.loop_.now();
    arm();
}

// Returns the time until the next probe.
Duration HealthChecker::Check::wait() const {
    const Duration interval = cluster_.settings().interval;
    if (health_->cold())
        return policy::return_wait(checker_.loop_.now() - out_since_, std::min(interval, kStartProbeWaitMax));
    if (detector_.healthy() || detector_.has_passed()) return policy::probe_wait(interval, checker_.random_);
    return policy::return_wait(checker_.loop_.now() - out_since_, interval);
}

// Arms the timer for the next probe. While a probe is in flight, its result does so.
void HealthChecker::Check::arm() {
    if (probe_.in_flight() || checker_.paused_.contains(cluster_.name()) ||
        checker_.cold_.contains(cluster_.name())) {
        checker_.loop_.cancel(*this);
    } else {
        checker_.loop_.schedule(*this, std::max(Duration(0), next_probe_ - checker_.loop_.now()));
    }
}

void HealthChecker::Check::on_timeout(Instant now) {
    if (!probe_.in_flight() && now >= next_probe_) send_probe();
    arm();
}

void HealthChecker::Check::send_probe() {
    const Instant now = checker_.loop_.now();
    next_probe_ = now + wait();
    if (detector_.known() && prober_says(detector_.healthy())) {
        if (prober_healthy_ && last_reason_.empty()) return;
        if (!prober_healthy_ && !health_->busy() &&
            now < probed_at_ + kDoubtIntervals * cluster_.settings().interval)
            return;
    }
    if (own_port_refused_) return probe_own_port();
    probed_at_ = now;
    probe_ = start_probe(
        checker_.loop_, cluster_.settings(), endpoint_, cluster_.protocol,
        [this, on_applied = checker_.on_check_(cluster_.name()), check = cluster_.signature](
            ProbeResult result, const std::string& reason, const std::string& applied) {
            if (!applied.empty()) check_with_position_ = check;
            if (!applied.empty() || (result == ProbeResult::kPassed && check_with_position_ == check))
                on_applied(applied);
            on_result(result, reason);
        });
}

void HealthChecker::Check::probe_own_port() {
    probe_ = start_probe(checker_.loop_, tcp_check_settings(), endpoint_, cluster_.protocol,
                         [this](ProbeResult result, const std::string& reason, const std::string&) {
                             if (result != ProbeResult::kPassed) return on_result(result, reason);
                             own_port_refused_ = false;
                             send_probe();
                             arm();
                         });
}

void HealthChecker::Check::on_result(ProbeResult result, const std::string& reason) {
    if (result == ProbeResult::kUnknown) {
        arm();
        return;
    }
    // A program that is still starting is not unhealthy.
    if (health_->cold() && !reason.empty()) {
        const config::HealthSettings& settings = cluster_.settings();
        // The query may hold a secret.
        const std::string request = settings.kind == config::HealthKind::kHttp
                                        ? "GET " + settings.path.substr(0, settings.path.find('?')) + ": "
                                        : "";
        cluster_.health()->record_start_failure(*health_,
                                                result == ProbeResult::kRefused ? "" : request + reason);
        return arm();
    }
    last_reason_ = reason;
    const bool refused = result == ProbeResult::kRefused;
    if (refused && !last_refused_) cluster_.health()->record_refused_check(*health_);
    last_refused_ = refused;
    const Instant now = checker_.loop_.now();
    ++(reason.empty() ? cluster_.count.passed : cluster_.count.failed);
    const bool was_healthy = detector_.healthy();
    if (reason.empty()) {
        detector_.on_success();
    } else {
        detector_.on_failure(refused);
    }
    // The prober has counted the failures already, so one more is enough.
    if (!reason.empty() && prober_says(false)) detector_.on_refused();
    if (was_healthy && !detector_.healthy()) out_since_ = now;
    next_probe_ = std::min(next_probe_, now + wait());
    if (shared()) checker_.sharing_.publish(subject_, detector_.healthy());
    if (detector_.healthy()) {
        only_timeouts_ = true;
    } else if (!reason.empty() && result != ProbeResult::kTimedOut) {
        only_timeouts_ = false;
    }
    // A check that passes before healthy_after is reached must not take a busy endpoint out.
    const bool responds = health_->take_responded() || (reason.empty() && health_->busy());
    cluster_.health()->record_check(*health_, detector_.healthy(), reason, now, checker_.loop_.wall(),
                                    cluster_.checked() && only_timeouts_ && responds);
    arm();
}

// ---- the checker ------------------------------------------------------------------------------------------

HealthChecker::HealthChecker(uv::Loop& loop, std::function<void(const std::string&)> on_changed,
                             std::function<OnApplied(const std::string&)> on_check)
    : loop_(loop),
      on_changed_(std::move(on_changed)),
      on_check_(std::move(on_check)),
      random_(uv::random_seed()) {}

HealthChecker::~HealthChecker() = default;

void HealthChecker::close() {
    clusters_.clear();
}

void HealthChecker::configure(const std::vector<config::ClusterSettings>& clusters) {
    std::unordered_map<std::string, std::unique_ptr<Cluster>> next;
    for (const config::ClusterSettings& settings : clusters) {
        auto& known = clusters_[settings.name];
        if (known) {
            known->configure(settings);
        } else {
            known = std::make_unique<Cluster>(*this, settings);
        }
        next[settings.name] = std::move(known);
    }
    clusters_ = std::move(next);
}

std::shared_ptr<ClusterHealth> HealthChecker::health(const std::string& cluster) const {
    return clusters_.at(cluster)->health();
}

EndpointSet HealthChecker::attach(const std::string& cluster, const EndpointSet& endpoints) {
    const auto it = clusters_.find(cluster);
    return it == clusters_.end() ? endpoints : it->second->attach(endpoints);
}

CheckReport HealthChecker::report(const std::string& cluster) const {
    const auto it = clusters_.find(cluster);
    return it == clusters_.end() ? CheckReport{} : it->second->count;
}

void HealthChecker::probe(const std::string& cluster, const ProbeDone& done,
                          std::vector<http::Fetch>& out) const {
    const auto it = clusters_.find(cluster);
    if (it == clusters_.end() || !it->second->checked() || !it->second->members()) return;
    for (const EndpointAddress& endpoint : *it->second->members())
        out.push_back(start_probe(loop_, it->second->settings(), endpoint, it->second->protocol, done));
}

void HealthChecker::probe_ports(const std::string& cluster, bool followed) {
    const auto it = clusters_.find(cluster);
    if (it != clusters_.end() && !paused_.contains(cluster)) it->second->probe_ports(followed);
}

bool HealthChecker::ports_closed(const std::string& cluster) const {
    const auto it = clusters_.find(cluster);
    return it != clusters_.end() && it->second->listens == false;
}

policy::Readiness::Dependency HealthChecker::dependency(const config::ClusterSettings& settings,
                                                        bool watched) const {
    using State = policy::Readiness::Dependency::State;
    const auto it = clusters_.find(settings.name);
    if (it == clusters_.end()) return {"cluster " + settings.name, State::kUnwatched};
    const Cluster& cluster = *it->second;
    const std::vector<EndpointStatus> statuses = cluster.health()->statuses();
    State state = State::kDown;
    std::string why;
    Duration hold = settings.limits.hold;
    if (std::ranges::none_of(statuses, &EndpointStatus::usable)) {
        if (!statuses.empty()) why = statuses.front().reason;
    } else if (cluster.checked()) {
        // With hold = "0s" an endpoint is usable before its first check.
        if (cluster.count.passed != 0) state = State::kUp;
    } else if (!cluster.listens.has_value()) {
        if (!watched) state = State::kUnwatched;
    } else if (*cluster.listens) {
        state = State::kUp;
    } else {
        why = "connection refused";
    }
    // A single probe cannot tell for how long the application has been down.
    if (!watched && !cluster.checked() && cluster.listens == false) hold = Duration(0);
    if (state == State::kDown && paused_.contains(settings.name)) state = State::kPaused;
    return {"cluster " + settings.name, state, hold,
            "the application does not respond at " + config::to_string(settings.endpoints.front()) +
                " (cluster " + settings.name + (why.empty() ? "" : ": " + why) + ")"};
}

bool HealthChecker::poll_restart(const std::string& cluster) {
    return clusters_.at(cluster)->poll_restart();
}

std::set<std::string> HealthChecker::unhealthy(const std::string& cluster) const {
    std::set<std::string> out;
    const auto it = clusters_.find(cluster);
    if (it == clusters_.end() || !it->second->members()) return out;
    for (const EndpointAddress& endpoint : *it->second->members()) {
        if (endpoint.health->unhealthy()) out.insert(endpoint.id);
    }
    return out;
}

void HealthChecker::on_prober_results(const std::map<std::uint64_t, bool>& results) {
    for (const auto& [name, cluster] : clusters_)
        cluster->on_prober_results(results);
}

void HealthChecker::avoid(std::vector<std::string> marked) {
    marked_ = std::move(marked);
    for (const auto& [name, cluster] : clusters_)
        cluster->health()->avoid(marked_, loop_.now());
}

bool HealthChecker::settled(const std::set<std::string>& clusters) const {
    return std::ranges::all_of(
        clusters_, [&](const auto& c) { return !clusters.contains(c.first) || c.second->settled(); });
}

void HealthChecker::set_paused(const std::string& cluster, bool paused) {
    if (paused) {
        paused_.insert(cluster);
    } else {
        paused_.erase(cluster);
    }
    if (const auto it = clusters_.find(cluster); it != clusters_.end()) it->second->on_pause_changed();
}

void HealthChecker::set_cold(std::set<std::string> clusters) {
    const std::set<std::string> before = std::exchange(cold_, std::move(clusters));
    for (const auto& [name, cluster] : clusters_) {
        if (before.contains(name) != cold_.contains(name)) cluster->on_cold_changed();
    }
}

void HealthChecker::changed(const std::string& cluster) {
    const auto it = clusters_.find(cluster);
    if (it == clusters_.end()) return;
    it->second->changed();
    on_changed_(cluster);
}

}  // namespace outrider::proxy
