#include "proxy/leadership/leader_poll.h"

#include <algorithm>
#include <set>
#include <utility>

#include "base/http/field_names.h"
#include "base/http/service_field.h"
#include "base/http2/fetch.h"
#include "config/rules/tls_modes.h"
#include "control/leadership/handover/reachability.h"
#include "proxy/snapshot/leader_cluster.h"

namespace outrider::proxy {

// Polls the leader of one group. The timer starts the next poll.
class LeaderPoll::Group final : private Timer {
  public:
    Group(LeaderPoll& owner, std::shared_ptr<LeaderState> leader_state)
        : owner_(owner), leader_state_(std::move(leader_state)) {}

    // `clusters` are the clusters of the group's service.
    void configure(const config::LeadershipSettings& settings, std::set<std::string> clusters) {
        const bool followers_read = settings.reads == config::Reads::kFollowers;
        lease_ = settings.lease;
        max_staleness_ = settings.max_staleness;
        partitioned_ = settings.partitions != 0;
        clusters_ = std::move(clusters);
        leader_state_->reads.configure(followers_read ? settings.max_staleness : Duration(0));
        owner_.loop_.schedule(*this, Duration(0));
    }

    // Sets the TLS options for connections to the leader. `listener` is the TLS mode of this sidecar's
    // guarded listener. The leader's listener is assumed to have the same mode now, or soon. If that mode is
    // not "off", connections to the leader use the mode `member`.
    void use_tls(tls::Mode listener, tls::Mode member) {
        tls_ = {listener == tls::Mode::kOff ? listener : member, owner_.identity_};
        may_fall_back_ = listener == tls::Mode::kOptional;
    }

    // Returns null unless the health checks of `cluster` report this group's positions.
    std::shared_ptr<LeaderState> state_for(const std::string& cluster) const {
        return !partitioned_ && clusters_.contains(cluster) ? leader_state_ : nullptr;
    }

    void on_endpoints(const EndpointSet& endpoints) {
        leader_ = endpoints;
        if (endpoints->empty()) return;
        stop_polling();
        owner_.loop_.schedule(*this, Duration(0));
    }

    // If the listener's TLS is optional, a failed handshake is retried once without certificates.
    void send(const EndpointAddress& sidecar, http::Fetch& slot, const Done& done, bool falls_back = false) {
        http::FetchRequest request{.path = "/leader/" + leader_state_->group(),
                                   .authority = sidecar.address.text(),
                                   .fields = "User-Agent: outrider-health\r\nConnection: close\r\n",
                                   .timeout = leadership::probe_timeout(lease_)};
        if (const std::string& password = leader_state_->password(); !password.empty())
            request.fields += "Outrider-Member: " + password + "\r\n";

        const auto on_done = [this, sidecar, &slot, done, falls_back](const http::FetchResult& result) {
            if (!falls_back && result.failure && result.failure->connection.is_tls_error() &&
                may_fall_back_) {
                send(sidecar, slot, done, /*falls_back=*/true);
            } else if (!result.failure && result.head.status < 400 && !http::is_confirmed(result.head)) {
                http::FetchResult foreign;
                foreign.failure = {.reason = http::kNotConfirmedReason};
                done(foreign);
            } else {
                done(result);
            }
        };
        const bool uses_certificates = !falls_back && tls_.mode != tls::Mode::kOff;
        slot = http::fetch(owner_.loop_, {sidecar.address, uses_certificates ? tls_ : sidecar.tls},
                           std::move(request), {.on_done = on_done});
    }

  private:
    // Three polls per lease period are enough to show that the leader is reachable. Tracking its position may
    // require more.
    Duration interval() const {
        const bool positions =
            leader_state_->reads.by_followers() || leader_state_->reads.newest().token != 0;
        return positions ? std::min(lease_ / 3, max_staleness_ / 4) : lease_ / 3;
    }

    void on_timeout(Instant) override {
        owner_.loop_.schedule(*this, interval());
        if (partitioned_ || poll_.in_flight() || !leader_ || leader_->empty()) return;
        const bool leads = static_cast<bool>(LeaseGuard(*leader_state_));
        if (leads) return;

        send(leader_->front(), poll_, std::bind_front(&Group::on_polled, this, uv::read_boot_clock()));
    }

    void on_polled(Instant sent_at, const http::FetchResult& result) {
        if (result.failure || result.head.status >= 300) return;

        const auto applied = leadership::parse_position(result.head.value_of(http::kAppliedField));
        if (applied) leader_state_->reads.on_leader(*applied, sent_at);
        const auto last = leadership::parse_position(result.head.value_of(kLastPositionField));
        leader_state_->reads.on_polled(last.value_or(leadership::Position{}));
    }

    void stop_polling() {
        owner_.loop_.cancel(*this);
        poll_.cancel();
    }

    LeaderPoll& owner_;
    const std::shared_ptr<LeaderState> leader_state_;
    std::set<std::string> clusters_;
    Duration lease_{};
    Duration max_staleness_{};
    bool partitioned_ = false;
    tls::Options tls_;
    bool may_fall_back_ = false;
    EndpointSet leader_;
    http::Fetch poll_;
};

LeaderPoll::LeaderPoll(uv::Loop& loop, std::shared_ptr<const tls::Identity> identity)
    : loop_(loop), identity_(std::move(identity)) {}
LeaderPoll::~LeaderPoll() = default;

void LeaderPoll::close() {
    groups_.clear();
}

void LeaderPoll::configure(
    const Snapshot& snapshot,
    const std::function<std::shared_ptr<LeaderState>(const std::string&)>& leader_state) {
    const config::Settings& settings = snapshot.settings;
    for (const config::LeadershipSettings& group : settings.leadership) {
        const auto route =
            std::ranges::find(settings.routes, group.name, &config::RouteSettings::leader_guard);
        if (route == settings.routes.end()) continue;

        std::unique_ptr<Group>& known = groups_[leader_cluster(group.name)];
        if (!known) known = std::make_unique<Group>(*this, leader_state(group.name));
        known->use_tls(config::listener_tls(settings, *route), config::member_tls(settings));
        known->configure(group, snapshot.guarded_clusters(group.name));
    }
}

std::function<void(const std::string&)> LeaderPoll::on_check(const std::string& cluster) const {
    // For each group that this sidecar leads, note the highest position that the service has reported so far
    // (the "floor"). Do so now, when the health check is sent. If the response reports a position below the
    // floor, the service has lost writes.
    std::map<std::shared_ptr<LeaderState>, leadership::Position> floors;
    for (const auto& [name, group] : groups_) {
        if (const auto state = group->state_for(cluster))
            floors[state] = LeaseGuard(*state) ? state->reads.floor() : leadership::Position{};
    }
    return [floors](const std::string& applied) {
        for (const auto& [state, floor] : floors)
            state->reads.on_checked(applied, state->group(), floor);
    };
}

void LeaderPoll::probe(const std::string& group, const EndpointAddress& sidecar, http::Fetch& slot,
                       const Done& done) {
    groups_.at(leader_cluster(group))->send(sidecar, slot, done);
}

void LeaderPoll::on_endpoints(const std::string& cluster, const EndpointSet& endpoints) {
    if (const auto it = groups_.find(cluster); it != groups_.end()) it->second->on_endpoints(endpoints);
}

}  // namespace outrider::proxy
