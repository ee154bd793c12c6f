#include "proxy/leadership/leader_poll.h"

#include <algorithm>
#include <set>
#include <utility>

#include "config/forwarding.h"
#include "proxy/upstream/probe.h"

namespace outrider::proxy {

class LeaderPoll::Group final : private Timer {
  public:
    Group(LeaderPoll& owner, std::shared_ptr<Gate> gate) : owner_(owner), gate_(std::move(gate)) {}
    ~Group() override { forget(); }

    // `clusters`: those of the group's application.
    void configure(const config::LeadershipSettings& settings, std::set<std::string> clusters) {
        const bool on = settings.reads == config::Reads::kFollowers;
        every_ = settings.max_staleness / 4;
        clusters_ = std::move(clusters);
        gate_->reads.configure(on ? settings.max_staleness : Duration(0));
        on ? owner_.loop_.schedule(*this, Duration(0)) : forget();
    }
    // `listener` is the mode of the guarded listener, which the other members have as well, or will soon.
    void use_tls(tls::Mode listener, tls::Mode member) {
        tls_ = {listener == tls::Mode::kOff ? listener : member, owner_.identity_};
        may_fall_back_ = listener == tls::Mode::kOptional;
    }
    void on_applied(const std::string& cluster, const std::string& applied) {
        if (gate_->reads.by_followers() && clusters_.contains(cluster))
            gate_->reads.on_applied(applied, gate_->group());
    }
    void on_endpoints(const EndpointSet& endpoints) {
        leader_ = endpoints;
        if (endpoints->empty()) return;
        former_ = endpoints;
        last_ = Last::kUnknown;
        if (!gate_->reads.by_followers()) return;
        forget();
        owner_.loop_.schedule(*this, Duration(0));
    }

    bool caught_up() {
        if (!gate_->reads.by_followers() || !former_) return true;
        if (last_ == Last::kUnknown) {
            forget();
            last_ = Last::kAsked;
            owner_.loop_.schedule(*this, every_);
            ask(former_->front(), [this](bool, const std::optional<leadership::Position>& last) {
                last_ = Last::kKnown;  // or the former leader is gone
                if (last) gate_->reads.on_former_leader(*last);
            });
        }
        return last_ == Last::kKnown && gate_->reads.caught_up();
    }

  private:
    enum class Last : std::uint8_t { kUnknown, kAsked, kKnown };
    using Answered = std::function<void(bool leads, const std::optional<leadership::Position>& last)>;

    void on_timeout(Instant) override {
        owner_.loop_.schedule(*this, every_);
        if (probe_ != nullptr || !leader_ || leader_->empty() || LeadPass(*gate_)) return;
        ask(leader_->front(), [this, asked = uv::read_boot_clock()](
                                  bool leads, const std::optional<leadership::Position>& last) {
            if (leads && last) gate_->reads.on_leader(*last, asked);
        });
    }
    void ask(EndpointAddress sidecar, Answered answered, bool plain = false) {
        sidecar.tls = plain ? tls::Options{} : tls_;
        config::HealthSettings question;
        question.path = "/leader/" + gate_->group();
        question.timeout = 2 * every_;  // a second question may follow in time
        probe_ =
            new Probe(owner_.loop_, owner_.scratch_, question, sidecar, gate_->password(),
                      [this, sidecar, answered = std::move(answered)](
                          Probe::Result result, const std::string&, const std::string& applied) {
                          probe_ = nullptr;
                          if (result == Probe::Result::kNoTls && may_fall_back_)
                              return ask(sidecar, answered, true);
                          answered(result == Probe::Result::kPassed, leadership::parse_position(applied));
                      });
    }
    void forget() {
        owner_.loop_.cancel(*this);
        if (probe_ != nullptr) std::exchange(probe_, nullptr)->cancel();
    }

    LeaderPoll& owner_;
    const std::shared_ptr<Gate> gate_;
    std::set<std::string> clusters_;
    Duration every_{};
    tls::Options tls_;
    bool may_fall_back_ = false;
    EndpointSet leader_;
    EndpointSet former_;          // the latest one; null: none since the start
    Last last_ = Last::kUnknown;  // its last position
    Probe* probe_ = nullptr;
};

LeaderPoll::LeaderPoll(uv::Loop& loop, std::shared_ptr<const tls::Identity> identity)
    : loop_(loop), identity_(std::move(identity)) {}
LeaderPoll::~LeaderPoll() = default;

void LeaderPoll::close() {
    groups_.clear();
}

void LeaderPoll::configure(const config::Settings& settings,
                           const std::function<std::shared_ptr<Gate>(const std::string&)>& gate) {
    for (const config::LeadershipSettings& group : settings.leadership) {
        std::shared_ptr<Gate> its = gate(group.name);
        if (!its) continue;  // it guards no route
        std::set<std::string> clusters;
        tls::Mode listener = tls::Mode::kOff;
        for (const config::RouteSettings& route : settings.routes) {
            if (route.leader_guard != group.name) continue;
            listener = config::listener_tls(settings, route);
            for (const config::WeightedCluster& choice : route.clusters)
                clusters.insert(choice.name);
        }
        std::unique_ptr<Group>& known = groups_[config::leader_cluster(group.name)];
        if (!known) known = std::make_unique<Group>(*this, std::move(its));
        known->use_tls(listener, config::member_tls(settings));
        known->configure(group, std::move(clusters));
    }
}

void LeaderPoll::on_applied(const std::string& cluster, const std::string& applied) {
    for (const auto& [name, group] : groups_)
        group->on_applied(cluster, applied);
}

bool LeaderPoll::caught_up(const std::string& group) {
    const auto it = groups_.find(config::leader_cluster(group));
    return it == groups_.end() || it->second->caught_up();
}

void LeaderPoll::on_endpoints(const std::string& cluster, const EndpointSet& endpoints) {
    if (const auto it = groups_.find(cluster); it != groups_.end()) it->second->on_endpoints(endpoints);
}

}  // namespace outrider::proxy
