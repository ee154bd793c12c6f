#include "proxy/leadership/leadership.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/log.h"
#include "base/sha256.h"
#include "base/uv/acceptor.h"
#include "config/syntax.h"
#include "proxy/leadership/election_backend.h"
#include "proxy/leadership/standby.h"

namespace outrider::proxy {

namespace {

// Polls this often while an ending term has requests in flight.
constexpr Duration kDrainPoll = std::chrono::milliseconds(5);
constexpr Duration kLastResponsesGrace = std::chrono::seconds(1);

// Members authenticate each other with this password. The secret cannot be computed from it.
std::string password_of(const config::LeadershipSettings& settings) {
    std::string out;
    for (const std::string& secret : settings.secrets) {
        if (!out.empty()) out += ',';
        for (const unsigned char byte : hmac_sha256(secret, "outrider member " + settings.name))
            out += fmt::format("{:02x}", byte);
    }
    return out;
}

// Names what has one leader each: the group itself, or its partitions "ledger/0", "ledger/1", and so on.
std::vector<std::string> partition_names(const config::LeadershipSettings& group) {
    if (group.partitions == 0) return {group.name};
    std::vector<std::string> out;
    for (std::uint32_t i = 0; i < group.partitions; ++i)
        out.push_back(group.name + "/" + std::to_string(i));
    return out;
}

const char* name_of(leadership::State state) {
    switch (state) {
        case leadership::State::kAside:
            return "aside";
        case leadership::State::kFollowing:
            return "following";
        case leadership::State::kLeading:
            return "leading";
        case leadership::State::kReleasing:
            return "releasing";
    }
    return "";
}

}  // namespace

// Runs one election: that of a group, or of one of its partitions.
class Leadership::Group final : public Partitions::Candidate, private Timer {
  public:
    Group(Leadership& owner, const config::LeadershipSettings& settings, const std::string& partition,
          const std::string& self, bool routed)
        : owner_(owner),
          group_(settings.name),
          name_(partition),
          self_(self),
          routed_(routed),
          leader_state_(std::make_shared<LeaderState>(partition, password_of(settings))),
          transfers_(self, settings.lease, uv::random_seed()),
          succession_(settings, self, leader_state_->reads,
                      std::bind_front(owner.hooks_.probe_application, settings.name), [this] { advance(); }) {
        if (settings.standby == config::Standby::kCold)
            standby_.emplace(name_, settings.lease, routed, owner.hooks_.checks_changed);
    }

    const std::optional<config::HostPort>& leader_address() const { return leader_address_; }

    Result<void> open(std::unique_ptr<ElectionBackend> backend) {
        backend_ = std::move(backend);
        if (auto opened = backend_->open(); !opened) return opened;
        advance();
        return {};
    }
    void close() {
        closed_ = true;
        owner_.loop_.cancel(*this);
        leader_state_->close();
        succession_.close();
        if (backend_) backend_->close();
    }

    const std::shared_ptr<LeaderState>& leader_state() const { return leader_state_; }
    void set_healthy(bool healthy) {
        healthy_ = healthy;
        if (!healthy && leads_)
            log_warning("{}: the application is not healthy, so this sidecar hands over the lead", name_);
        advance();
    }
    void drain() {
        candidacy().drain(uv::read_boot_clock());
        advance();
    }
    bool transfer() override {
        const bool led = candidacy().transfer(uv::read_boot_clock());
        advance();
        return led;
    }
    void request_transfer(const leadership::TransferCommand& command, TransferDone done) {
        const Instant now = uv::read_boot_clock();
        if (const auto result = transfers_.request(command, transfer_input(now), now)) return done(*result);
        transfer_done_ = std::move(done);
        advance();
    }
    void set_failed(bool failed) {
        transfers_.set_failed(failed);
        advance();
    }
    std::map<std::string, bool> members() const {
        std::map<std::string, bool> out{{self_, willing() && !transfers_.failed()}};
        for (const auto& [name, status] : backend_->statuses())
            out[name] = status.may_lead;
        return out;
    }
    ElectionBackend& backend() const { return *backend_; }
    void set_reach(const leadership::ReachStatus& reach) {
        reach_ = reach;
        advance();
    }
    void step_down_for(const std::string& successor) {
        const Instant now = uv::read_boot_clock();
        // The placement chooses a partition's successor.
        if (backend_->has_statuses()) {
            hand_over_to(successor, leadership::HandOver::kUrgent, now);
        } else {
            candidacy().transfer(now, leadership::HandOver::kUrgent);
        }
        advance();
    }
    void on_leader_event(const client::v3::Event& event) override { backend_->on_leader_event(event); }
    void set_takeover_delay(Duration delay) override { backend_->set_takeover_delay(delay); }
    bool leads() const override { return leads_; }
    bool handing_over() const override { return candidacy().state() == leadership::State::kReleasing; }
    void configure(const config::LeadershipSettings& group, const config::DrainSettings& drain) {
        succession_.configure(group);
        limits_.lease = group.lease;
        limits_.configured_hold = group.hold;
        limits_.drain_timeout = drain.timeout;
        leader_state_->set_hold(limits_.hold());
    }
    bool wants_checks() const { return standby_ && standby_->program().wants_checks(); }
    void set_program_healthy(bool healthy) {
        if (standby_) standby_->program().on_health(healthy, uv::read_boot_clock());
        advance();
    }
    std::optional<leadership::WrapperOrder> on_wrapper_report(const leadership::WrapperReport& report) {
        if (!standby_) return std::nullopt;
        const leadership::WrapperOrder order =
            standby_->on_report(report, candidacy(), uv::read_boot_clock());
        advance();
        return order;
    }
    bool reserve(Duration time) {
        const Instant now = uv::read_boot_clock();
        const std::optional<leadership::Leader> lead = candidacy().lead(now);
        if (!leads_ || !lead || lead->until < now + time) return false;
        reserved_until_ = std::max(reserved_until_, now + time);
        return true;
    }
    std::string waits_for() const { return backend_->waits_for(); }
    View view() const {
        const Instant now = uv::read_boot_clock();
        View out;
        out.group = name_;
        out.token_doubt = backend_->token_doubt();
        out.state = name_of(candidacy().state());
        out.leads = candidacy().lead(now).has_value();
        out.lease = limits_.lease;
        out.admits = out.leads && leads_;
        if (standby_) {
            const leadership::ColdStandby& program = standby_->program();
            out.detail = program.describe();
            out.lacks_wrapper = program.phase() == leadership::ColdStandby::Phase::kNoWrapper;
            out.program_problem = program.problem();
            if (!leads_ && candidacy().state() == leadership::State::kLeading) out.state = "starting";
        } else if (handing_over() && now < reserved_until_) {
            out.detail = "waiting for the time that was granted to a job";
        }
        if (only_votes()) out.detail = "other members have a route for this group, and this member has none";
        out.granted = std::max(reserved_until_ - now, Duration(0));
        out.gap = succession_.decision().gap;
        out.deadlock = succession_.decision().deadlock;
        if (const std::optional<leadership::Leader> leader = candidacy().leader(now)) {
            out.leader = leader->name;
            out.token = leader->token;
            out.since = now - leader->since;
            if (leader->until != Instant::max()) out.remaining = leader->until - now;
        }
        return out;
    }
    const std::map<std::string, std::uint64_t>& changes() const { return changes_; }

    // Carries out the candidacy's effects, and publishes changes to the workers. Call it after each input.
    void advance() {
        if (closed_) return;
        if (standby_) advance_standby(uv::read_boot_clock());
        const Instant now = uv::read_boot_clock();
        report_health(now);
        read_statuses(backend_->statuses(), now);
        backend_->carry_out();
        update_leader_state(now);
        publish_leader(now);
        backend_->set_status(own_status(now));
        if (const std::string problem_text = backend_->problem();
            !problem_text.empty() && problem_text != logged_problem_) {
            logged_problem_ = problem_text;
            log_error("{}: {}", name_, problem_text);
        }
        Duration wait = std::min(candidacy().wake_at(), abort_forwarded_at_) - now;
        wait = std::min(wait, std::min(transfers_.wake_at(), succession_.decision().wake_at) - now);
        if (standby_) wait = std::min(wait, standby_->program().wake_at() - now);
        if (candidacy().state() == leadership::State::kReleasing) wait = std::min(wait, kDrainPoll);
        owner_.loop_.schedule(*this, std::clamp(wait, Duration(0), Duration(std::chrono::seconds(1))));
    }

  private:
    leadership::Candidacy& candidacy() const { return backend_->candidacy(); }

    // Composes what this member tells the others.
    leadership::MemberStatus own_status(Instant) const {
        leadership::MemberStatus out;
        out.may_lead = willing();
        transfers_.describe(out);
        out.reach = reach_;
        out.standing = succession_.decision().standing;
        return out;
    }
    // Acts on what the other members tell this one.
    void read_statuses(const leadership::MemberStatuses&, Instant now) {
        advance_transfers(now);
        candidacy().set_eligible(compare_positions(now).stands && transfers_.stands(), now);
    }

    bool willing() const { return candidacy().willing() && backend_->waits_for().empty(); }
    leadership::Transfers::Input transfer_input(Instant now) const {
        const leadership::Leader leader = candidacy().leader(now).value_or(leadership::Leader{});
        return {.others = backend_->statuses(),
                .has_statuses = backend_->has_statuses(),
                .delivered = backend_->status_delivered(),
                .willing = willing(),
                .leader = leader.name,
                .token = leader.token,
                .leads = candidacy().lead(now).has_value(),
                .hands_over = handing_over()};
    }
    void advance_transfers(Instant now) {
        const leadership::Transfers::Decision decision = transfers_.step(transfer_input(now), now);
        if (decision.hands_over) candidacy().transfer(now);
        if (decision.campaigns) candidacy().invite(now);
        if (!decision.warning.empty()) log_warning("{}: {}", name_, decision.warning);
        // The callback responds to a client, whose next request may arrive at once.
        if (decision.result)
            owner_.loop_.post(
                [done = std::exchange(transfer_done_, nullptr), result = *decision.result] { done(result); });
    }
    // Lets the term go on, and tells the operator why. Returns false if the hand-over has another reason,
    // too.
    bool refuse_transfer(const std::string& reason, Instant now) {
        if (!candidacy().cancel_transfer()) return false;
        log_warning("{}: the transfer is refused: {}", name_, reason);
        transfers_.refuse(reason, now);
        return true;
    }
    // Begins a hand-over in which the other members leave the lead to `member`.
    void hand_over_to(const std::string& member, leadership::HandOver kind, Instant now) {
        if (candidacy().transfer(now, kind)) transfers_.name_successor(member, candidacy().lead(now)->token);
    }

    void advance_standby(Instant now) {
        standby_->advance(candidacy(), now);
        limits_.start_timeout = standby_->program().start_timeout();
        limits_.stop_timeout = standby_->program().stop_timeout();
        leader_state_->set_hold(limits_.hold());
    }
    // Members with a route could not forward their requests to a leader without one.
    bool only_votes() const {
        if (routed_) return false;
        const auto partitions = owner_.partitions_.find(group_);
        return leadership::any_has_route(
            partitions == owner_.partitions_.end() ? backend_->statuses() : partitions->second->statuses());
    }
    void report_health(Instant now) {
        const bool fit = healthy_ && (!standby_ || standby_->program().may_lead());
        const bool leaving = (standby_ && standby_->program().leaving()) || only_votes();
        candidacy().set_healthy(fit && !leaving, now,
                                fit ? leadership::HandOver::kPlanned : leadership::HandOver::kUrgent);
    }
    // Stops the program once the time of jobs is over. Returns true when nothing of this lead runs any more.
    bool wind_down(Instant now) {
        if (now < reserved_until_) return false;
        if (standby_) standby_->program().stop_program();
        return !standby_ || !standby_->program().program_may_run();
    }

    // Decides by the applications' positions whether this member may campaign, or release.
    const SuccessionRunner::Decision& compare_positions(Instant now) {
        const std::optional<leadership::Leader> leader = candidacy().leader(now);
        // A member that has just started will vote soon, unless its settings differ from the others'.
        const bool joins = backend_->waits_for().empty() || backend_->problem().empty();
        const bool withdrawn = transfers_.failed() && !transfers_.stands();
        const bool refusable =
            candidacy().hand_over() == leadership::HandOver::kPlanned && candidacy().willing();
        const SuccessionRunner::Decision& decision =
            succession_.step({.others = backend_->statuses(),
                              .has_statuses = backend_->has_statuses(),
                              .leader = leader ? leader->token : 0,
                              .leader_until = leader ? leader->until : Instant::max(),
                              .leads = candidacy().lead(now).has_value(),
                              .willing = candidacy().willing() && joins && !withdrawn,
                              .forced = transfers_.forced(),
                              .hand_over = candidacy().hand_over(),
                              .quiesced = !leads_ && leader_state_->in_flight() == 0,
                              .transfer = refusable ? transfers_.accepted() : std::nullopt},
                             now);
        if (!decision.refusal.empty()) refuse_transfer(decision.refusal, now);
        return decision;
    }

    void on_timeout(Instant) override {
        const uv::Loop::Event event(owner_.loop_);
        const Instant now = uv::read_boot_clock();
        if (candidacy().state() == leadership::State::kReleasing) {
            if (leader_state_->in_flight() == 0) {
                if (compare_positions(now).releases && transfers_.may_release(now) && wind_down(now))
                    candidacy().on_quiesced(now);
            } else {
                wait_for_requests(now);
            }
        }
        // Requests that waited here for a leader were forwarded to this very sidecar, and may still finish.
        if (handing_over()) abort_forwarded_at_ = std::max(abort_forwarded_at_, now + kLastResponsesGrace);
        if (now >= abort_forwarded_at_) {
            abort_forwarded_at_ = Instant::max();
            leader_state_->on_former_leaders_overdue();
            owner_.hooks_.abort_requests(name_, AbortScope::kForwarded);
        }
        if (now >= candidacy().wake_at()) candidacy().on_time(now, owner_.loop_.wall());
        advance();
    }

    void wait_for_requests(Instant now) {
        using Step = leadership::RequestWait::Step;
        const Step step = request_wait_.step(now, limits_.request_wait(*candidacy().hand_over()));
        if (step == Step::kSweep) owner_.hooks_.abort_requests(name_, AbortScope::kUnsent);
        if (step == Step::kAbort) owner_.hooks_.abort_requests(name_, AbortScope::kAdmitted);
        if (step == Step::kStuck && wind_down(now)) candidacy().on_stuck(now);
    }

    void update_leader_state(Instant now) {
        if (const auto lead = candidacy().lead(now);
            leads_ && lead && leader_state_->known_token() > lead->token) {
            log_warning(
                "{}: the application knows token {}, and this sidecar leads with {}: campaigning again",
                name_, leader_state_->known_token(), lead->token);
            candidacy().outdated(leader_state_->known_token(), now);
        }
        std::optional<leadership::Leader> lead = candidacy().lead(now);
        if (standby_ && !had_lead_ && !standby_->program().serves()) lead.reset();
        const bool open = lead && candidacy().state() == leadership::State::kLeading;
        // A term that is handed over before it has opened never admits a request.
        if (!open && !had_lead_) lead.reset();
        if (lead) leader_state_->open(lead->token, lead->until);
        // A hand-over that began as planned stays so for the requests that wait.
        const std::optional<leadership::HandOver> hand_over = candidacy().hand_over();
        if (hand_over != leadership::HandOver::kUrgent) leader_state_->set_hands_over(hand_over.has_value());
        if (open && !leads_) {
            leader_state_->admit();
            ++changes_["led"];
            log_info("{}: this sidecar leads, with token {}", name_, lead->token);
        }
        if (!open && leads_) {
            leader_state_->close();
            owner_.hooks_.abort_requests(name_, AbortScope::kUnsent);
            request_wait_ = {};
            ++changes_[lead ? "released" : "lost"];
            log_info("{}: this sidecar {}", name_,
                     lead ? "hands over the lead" : "has lost the lead: its lease has ended");
        }
        if (!lead && had_lead_) owner_.hooks_.abort_requests(name_, AbortScope::kAdmitted);
        had_lead_ = lead.has_value();
        leads_ = open;
        owner_.check_drained();
    }

    void publish_leader(Instant now) {
        const std::optional<leadership::Leader> leader = candidacy().leader(now);
        std::optional<config::HostPort> address;
        if (leader && (leader->name != self_ || leads_ || backend_->has_same_name(*leader)))
            address = backend_->address_of(*leader);
        // The log follows the token, because the leader of a group without a route has no address.
        if (const leadership::Token token = leader ? leader->token : 0;
            std::exchange(logged_token_, token) != token) {
            if (!leader) log_info("{}: no member leads", name_);
            if (leader && leader->name != self_)
                log_info("{}: {} leads, with token {}", name_, leader->name, token);
        }
        if (address == leader_address_) return;
        leader_address_ = address;
        leader_state_->set_leader(address ? config::to_string(*address) : std::string());
        owner_.publish_leaders(group_);
        if (address) owner_.hooks_.abort_requests(name_, AbortScope::kUnsent);
        // After an orderly change, the former leader's last responses are still in flight. Each change
        // restarts this wait. Without a successor the former leader may still work, so the wait also includes
        // `hold`.
        abort_forwarded_at_ = now + kLastResponsesGrace + (address ? Duration(0) : limits_.hold());
    }

    Leadership& owner_;
    const std::string group_;
    const std::string name_;
    const std::string self_;
    const bool routed_;
    leadership::HandOverLimits limits_;
    const std::shared_ptr<LeaderState> leader_state_;
    leadership::Transfers transfers_;
    TransferDone transfer_done_;  // set while a command waits
    SuccessionRunner succession_;
    std::unique_ptr<ElectionBackend> backend_;  // set by open()
    std::optional<config::HostPort> leader_address_;
    leadership::ReachStatus reach_;
    std::string logged_problem_;
    leadership::Token logged_token_ = 0;
    std::map<std::string, std::uint64_t> changes_;
    // At this time, requests that wait for a former leader are aborted.
    Instant abort_forwarded_at_ = Instant::max();
    leadership::RequestWait request_wait_;
    std::optional<Standby> standby_;  // only with standby = "cold"
    Instant reserved_until_{};        // by jobs; see reserve()
    bool healthy_ = false;
    bool leads_ = false;     // admits new requests
    bool had_lead_ = false;  // admitted requests may continue
    bool closed_ = false;
};

Leadership::Leadership(uv::Loop& loop, Hooks hooks) : loop_(loop), hooks_(std::move(hooks)), files_(loop) {}
Leadership::~Leadership() = default;

Result<void> Leadership::start(const config::Settings& settings,
                               const std::map<std::string, config::HostPort>& listeners,
                               client::Client* quorum) {
    const auto votes = [](const config::LeadershipSettings& group) {
        return group.backend == config::LeadershipBackend::kMembers;
    };
    if (std::any_of(settings.leadership.begin(), settings.leadership.end(), votes)) {
        if (auto opened = files_.open(settings.node.state); !opened) return opened;
    }
    for (const config::LeadershipSettings& group : settings.leadership) {
        const auto listener = listeners.find(group.name);
        const bool routed = listener != listeners.end();
        const std::string keys = settings.control ? settings.control->prefix + "leadership/" : "";
        std::vector<Partitions::Candidate*> candidates;
        const auto campaigns = std::make_shared<unsigned>(0);
        for (const std::string& partition : partition_names(group)) {
            auto& made = groups_[group.name].emplace_back(
                std::make_unique<Group>(*this, group, partition, settings.node.name, routed));
            made->configure(group, settings.drain);
            candidates.push_back(made.get());
            ElectionContext context{loop_,
                                    group,
                                    partition,
                                    settings.node,
                                    routed ? listener->second : config::HostPort{},
                                    [one = made.get()] { one->advance(); }};
            std::unique_ptr<ElectionBackend> backend;
            if (votes(group)) {
                const Result<std::uint64_t> known = files_.read(group.name);
                if (!known) return Error{known.error()};
                backend = make_vote_backend(std::move(context), files_, *known);
            } else {
                backend = make_quorum_backend(std::move(context), *quorum, keys + partition + "/", campaigns);
            }
            if (auto opened = made->open(std::move(backend)); !opened)
                return Error{"leadership." + group.name + ": " + opened.error()};
        }
        if (routed) watch_reach(group, settings.node, listener->second);
        if (group.partitions == 0) continue;
        partitions_[group.name] = std::make_unique<Partitions>(
            *quorum,
            Partitions::Settings{
                group.name, keys + group.name + "/", settings.node.name, group.lease,
                fmt::format("{} by {}", group.partitions, config::to_string(*group.partition_by))},
            std::move(candidates));
    }
    return {};
}

void Leadership::watch_reach(const config::LeadershipSettings& group, const config::NodeSettings& node,
                             const config::HostPort& listener) {
    const std::vector<std::unique_ptr<Group>>& partitions = groups_[group.name];
    std::vector<ReachWatch::Election> elections;
    for (const auto& partition : partitions)
        elections.push_back({&partition->backend(), partition->leader_state().get()});
    ReachWatch::Hooks hooks;
    hooks.probe = hooks_.probe_member;
    hooks.step_down = [&partitions](const std::string& successor) {
        for (const auto& partition : partitions)
            partition->step_down_for(successor);
    };
    if (group.partitions == 0) {
        hooks.statuses = std::bind_front(&ElectionBackend::statuses, elections.front().backend);
        hooks.publish = std::bind_front(&Group::set_reach, partitions.front().get());
    } else {
        hooks.statuses = [this, name = group.name]() -> auto& { return partitions_.at(name)->statuses(); };
        hooks.publish = [this, name = group.name](const auto& reach) {
            partitions_.at(name)->set_reach(reach);
        };
    }
    reach_watches_.push_back(
        std::make_unique<ReachWatch>(loop_, group, node, listener, std::move(elections), std::move(hooks)));
}

std::vector<ReachWatch::Finding> Leadership::reach_findings() const {
    std::vector<ReachWatch::Finding> out;
    for (const auto& watch : reach_watches_) {
        if (watch->finding()) out.push_back(*watch->finding());
    }
    return out;
}

void Leadership::publish_leaders(const std::string& group) {
    std::vector<config::HostPort> leaders;
    for (const auto& partition : groups_[group]) {
        const std::optional<config::HostPort>& leader = partition->leader_address();
        if (leader && std::find(leaders.begin(), leaders.end(), *leader) == leaders.end())
            leaders.push_back(*leader);
    }
    hooks_.leaders_changed(group, leaders);
}

void Leadership::configure(const config::Settings& settings) {
    for (const config::LeadershipSettings& group : settings.leadership) {
        for (const auto& partition : groups_[group.name])
            partition->configure(group, settings.drain);
    }
}

std::vector<std::shared_ptr<LeaderState>> Leadership::leader_states(const std::string& group) const {
    std::vector<std::shared_ptr<LeaderState>> out;
    if (const auto it = groups_.find(group); it != groups_.end()) {
        for (const auto& partition : it->second)
            out.push_back(partition->leader_state());
    }
    return out;
}

void Leadership::set_healthy(const std::string& group, bool healthy) {
    if (const auto it = partitions_.find(group); it != partitions_.end())
        it->second->set_healthy(healthy && !draining_);
    for (const auto& partition : groups_[group])
        partition->set_healthy(healthy);
}

bool Leadership::wants_checks(const std::string& group) const {
    return groups_.at(group).front()->wants_checks();
}

void Leadership::set_program_healthy(const std::string& group, bool healthy) {
    groups_.at(group).front()->set_program_healthy(healthy);
}

std::optional<leadership::WrapperOrder> Leadership::on_wrapper_report(
    const std::string& group, const leadership::WrapperReport& report) {
    const auto it = groups_.find(group);
    return it == groups_.end() ? std::nullopt : it->second.front()->on_wrapper_report(report);
}

bool Leadership::reserve(const std::string& partition, Duration time) {
    for (Group* const one : all_groups()) {
        if (one->leader_state()->group() == partition) return one->reserve(time);
    }
    return false;
}

void Leadership::drain(std::function<void()> done) {
    draining_ = true;
    drained_ = std::move(done);
    for (auto& [name, partitions] : partitions_)
        partitions->set_healthy(false);
    for (Group* const partition : all_groups())
        partition->drain();
    check_drained();
}

void Leadership::check_drained() {
    if (!drained_) return;
    const std::vector<Group*> all = all_groups();
    const bool leads =
        std::any_of(all.begin(), all.end(), [](const Group* partition) { return partition->view().leads; });
    if (!leads) loop_.post(std::exchange(drained_, nullptr));
}

void Leadership::transfer(const std::string& group, const leadership::TransferCommand& command,
                          TransferDone done) {
    groups_.at(group).front()->request_transfer(command, std::move(done));
}

void Leadership::set_failed(bool failed) {
    for (auto& [name, partitions] : partitions_)
        partitions->set_failed(failed);
    for (auto& [name, group] : groups_) {
        if (!partitions_.contains(name) && !group.empty()) group.front()->set_failed(failed);
    }
}

std::map<std::string, bool> Leadership::members(const std::string& group) const {
    const auto it = groups_.find(group);
    return it != groups_.end() && !it->second.empty() ? it->second.front()->members()
                                                      : std::map<std::string, bool>();
}

std::string Leadership::waits_for() const {
    for (const auto& [name, partitions] : partitions_) {
        if (const std::string& why = partitions->waits_for(); !why.empty()) return name + ": " + why;
    }
    for (const Group* const partition : all_groups()) {
        if (const std::string why = partition->waits_for(); !why.empty())
            return partition->leader_state()->group() + ": " + why;
    }
    return {};
}

std::vector<Leadership::View> Leadership::view() const {
    std::vector<View> out;
    for (const Group* const partition : all_groups())
        out.push_back(partition->view());
    return out;
}

std::vector<Leadership::Change> Leadership::changes() const {
    std::vector<Change> out;
    for (const Group* const partition : all_groups()) {
        for (const auto& [reason, count] : partition->changes())
            out.push_back({partition->leader_state()->group(), reason, count});
    }
    return out;
}

std::vector<Leadership::Group*> Leadership::all_groups() const {
    std::vector<Group*> out;
    for (const auto& [name, group] : groups_) {
        for (const auto& partition : group)
            out.push_back(partition.get());
    }
    return out;
}

void Leadership::close() {
    reach_watches_.clear();
    partitions_.clear();
    for (Group* const partition : all_groups())
        partition->close();
    files_.close();
}

}  // namespace outrider::proxy
