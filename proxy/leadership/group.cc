#include "proxy/leadership/group.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/log.h"
#include "base/sha256.h"
#include "base/uv/acceptor.h"
#include "config/text/syntax.h"

namespace outrider::proxy {

namespace {

// A hand-over checks its progress this often.
constexpr Duration kDrainPoll = std::chrono::milliseconds(5);
constexpr Duration kLastResponsesGrace = std::chrono::seconds(1);

// Returns one password for each secret, separated by commas. No secret can be computed from them.
std::string password_of(const std::string& group, const std::vector<std::string>& secrets) {
    return proofs_of(secrets, "outrider member " + group);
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

Leadership::Group::Group(Leadership& owner, const config::LeadershipSettings& settings,
                         const std::string& partition, const std::string& self, bool routed)
    : owner_(owner),
      group_(settings.name),
      name_(partition),
      self_(self),
      routed_(routed),
      leader_state_(std::make_shared<LeaderState>(partition, password_of(settings.name, settings.secrets))),
      transfers_(self, settings.lease, uv::random_seed()),
      succession_(settings, self, leader_state_->reads,
                  std::bind_front(owner.hooks_.probe_application, settings.name), [this] { advance(); }) {
    if (settings.standby == config::Standby::kCold)
        standby_.emplace(name_, settings.lease, routed,
                         Standby::Hooks{owner.hooks_.checks_changed,
                                        std::bind_front(owner.hooks_.probe_application, settings.name),
                                        [this] { advance(); }});
}

Result<void> Leadership::Group::open(std::unique_ptr<ElectionBackend> backend) {
    backend_ = std::move(backend);
    if (auto opened = backend_->open(); !opened) return opened;
    advance();
    return {};
}

void Leadership::Group::close() {
    closed_ = true;
    owner_.loop_.cancel(*this);
    leader_state_->close();
    succession_.close();
    if (standby_) standby_->close();
    if (backend_) backend_->close();
}

void Leadership::Group::configure(const config::LeadershipSettings& group,
                                  const config::DrainSettings& drain) {
    succession_.configure(group);
    limits_.lease = group.lease;
    limits_.configured_hold = group.hold;
    limits_.drain_timeout = drain.timeout;
    leader_state_->set_hold(limits_.hold());
}

void Leadership::Group::advance() {
    if (closed_) return;
    if (standby_) advance_standby(uv::read_boot_clock());
    const Instant now = uv::read_boot_clock();
    report_health(now);
    read_statuses(now);
    if (leader_state_->reads.lost_writes()) step_down_after_loss(now);
    advance_drain(now);
    backend_->carry_out();
    // Workers need the password before they learn where to forward requests.
    if (std::string secret = backend_->shared_secret(); !secret.empty() && secret != shared_secret_) {
        shared_secret_ = std::move(secret);
        leader_state_->set_password(password_of(group_, {shared_secret_}));
    }
    update_leader_state(now);
    publish_leader(now);
    backend_->set_status(own_status());
    if (const std::string problem_text = backend_->problem();
        !problem_text.empty() && problem_text != logged_problem_) {
        logged_problem_ = problem_text;
        log_error("{}: {}", name_, problem_text);
    }
    Duration wait = std::min(candidacy().wake_at(), abort_forwarded_at_) - now;
    wait = std::min(wait, std::min(transfers_.wake_at(), succession_.decision().wake_at) - now);
    if (standby_) wait = std::min(wait, standby_->program().wake_at() - now);
    if (drain_by_) wait = std::min(wait, *drain_by_ - now);
    if (handing_over()) wait = std::min(wait, kDrainPoll);
    owner_.loop_.schedule(*this, std::clamp(wait, Duration(0), Duration(std::chrono::seconds(1))));
}

void Leadership::Group::on_timeout(Instant) {
    const Instant now = uv::read_boot_clock();
    if (handing_over()) advance_hand_over(now);
    // This sidecar may have forwarded waiting requests to itself, and those may still finish.
    if (handing_over()) abort_forwarded_at_ = std::max(abort_forwarded_at_, now + kLastResponsesGrace);
    if (now >= abort_forwarded_at_) {
        abort_forwarded_at_ = Instant::max();
        leader_state_->on_former_leaders_overdue();
        owner_.hooks_.abort_requests(name_, AbortScope::kForwarded);
    }
    if (now >= candidacy().wake_at()) candidacy().on_time(now, owner_.loop_.wall());
    advance();
}

// 1. Standing for election

void Leadership::Group::set_healthy(bool healthy) {
    healthy_ = healthy;
    if (!healthy && leads_)
        log_warning("{}: the application is not healthy, so this sidecar hands over the lead", name_);
    advance();
}

void Leadership::Group::set_failed(bool failed) {
    transfers_.set_failed(failed);
    advance();
}

void Leadership::Group::set_reach(const leadership::ReachStatus& reach) {
    reach_ = reach;
    advance();
}

void Leadership::Group::report_health(Instant now) {
    const bool fit = healthy_ && (!standby_ || standby_->program().may_lead());
    // An application that stops together with its sidecar fails its checks, but finishes its requests.
    const bool planned = fit || (owner_.draining_ && !standby_);
    const bool leaving = (standby_ && standby_->program().leaving()) || only_votes();
    candidacy().set_healthy(fit && !leaving, now,
                            planned ? leadership::HandOver::kPlanned : leadership::HandOver::kUrgent);
}

bool Leadership::Group::only_votes() const {
    if (routed_) return false;
    const auto partitions = owner_.partitions_.find(group_);
    return leadership::any_has_route(partitions == owner_.partitions_.end() ? backend_->statuses()
                                                                            : partitions->second->statuses());
}

bool Leadership::Group::willing() const {
    return candidacy().willing() && backend_->waits_for().empty();
}

leadership::MemberStatus Leadership::Group::own_status() const {
    leadership::MemberStatus out;
    out.may_lead = willing();
    transfers_.describe(out);
    out.reach = reach_;
    out.cold = standby_.has_value();
    out.start_stalls = standby_ && standby_->program().start_stalls();
    out.knows_positions = succession_.decision().knows_positions;
    out.standing = succession_.decision().standing;
    return out;
}

void Leadership::Group::read_statuses(Instant now) {
    // A hot member may still lead: its program may be running, so a cold member must not start another.
    const std::string mismatch =
        leadership::standby_mismatch(self_, standby_.has_value(), backend_->statuses());
    if (std::exchange(standby_mismatch_, mismatch) != mismatch && !mismatch.empty())
        log_warning("{}: {}; give all members the same value", name_, mismatch);
    advance_transfers(now);
    candidacy().set_eligible(compare_positions(now).stands && transfers_.stands(), now);
}

const SuccessionRunner::Decision& Leadership::Group::compare_positions(Instant now) {
    const std::optional<leadership::Leader> leader = candidacy().leader(now);
    // A member that has just started will vote soon, unless its settings differ from the others'.
    const bool joins = backend_->waits_for().empty() || backend_->problem().empty();
    const bool withdrawn = transfers_.failed() && !transfers_.stands();
    const bool refusable = candidacy().hand_over() == leadership::HandOver::kPlanned && candidacy().willing();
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

// 2. Starting the program of a cold standby

void Leadership::Group::advance_standby(Instant now) {
    standby_->advance(candidacy(), now);
    // A member that cannot read its Lease keeps the last leader, which may be gone.
    if (const auto leader = candidacy().leader(now);
        leader && leader->name != self_ && backend_->problem().empty())
        standby_->program().on_other_lead(now - leader->since);
    limits_.start_timeout = standby_->program().start_timeout();
    limits_.stop_timeout = standby_->program().stop_timeout();
    leader_state_->set_hold(limits_.hold());
}

std::optional<leadership::WrapperOrder> Leadership::Group::on_wrapper_report(
    const leadership::WrapperReport& report) {
    if (!standby_) return std::nullopt;
    const leadership::WrapperOrder order = standby_->on_report(report, candidacy(), uv::read_boot_clock());
    advance();
    return order;
}

bool Leadership::Group::wants_checks() const {
    return standby_ && standby_->program().wants_checks();
}

void Leadership::Group::set_program_healthy(bool healthy, const std::string& start_failure) {
    if (standby_) standby_->program().on_health(healthy, uv::read_boot_clock(), start_failure);
    advance();
}

// 3. Admitting requests

void Leadership::Group::update_leader_state(Instant now) {
    if (const auto lead = candidacy().lead(now);
        leads_ && lead && leader_state_->known_token() > lead->token) {
        log_warning("{}: the application knows token {}, and this sidecar leads with {}: campaigning again",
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
    if (!hand_over) planned_until_.reset();
    if (hand_over == leadership::HandOver::kPlanned && !planned_until_)
        planned_until_ = now + limits_.planned_time_max();
    leader_state_->set_hands_over(planned_until_ && now < *planned_until_);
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

bool Leadership::Group::reserve(Duration time) {
    const Instant now = uv::read_boot_clock();
    const std::optional<leadership::Leader> lead = candidacy().lead(now);
    if (!leads_ || !lead || lead->until < now + time) return false;
    reserved_until_ = std::max(reserved_until_, now + time);
    return true;
}

// 4. Beginning a hand-over

void Leadership::Group::drain(Duration successor_wait) {
    drain_by_ = uv::read_boot_clock() + successor_wait;
    advance();
}

// Without a successor, a release would only make the last requests wait for a leader that may never come.
void Leadership::Group::advance_drain(Instant now) {
    if (drain_by_ && (!routed_ || !leads_ || backend_->has_successor() || now >= *drain_by_)) {
        drain_by_.reset();
        candidacy().drain(now);
    }
    backend_->seek_successor(drain_by_ || transfers_.seeks_successor());
}

void Leadership::Group::step_down_after_loss(Instant now) {
    const leadership::Token term = leader_state_->term()->token;
    candidacy().transfer(now, leadership::HandOver::kUrgent);
    if (std::exchange(loss_term_, term) == term) return;
    const leadership::ReportedPositions reported = leader_state_->reads.reported();
    loss_ = fmt::format("the application lost writes while this member led: it reported {} after {}",
                        describe(*reported.fell_to), describe(reported.highest));
    log_error("{}: {}", name_, loss_);
}

bool Leadership::Group::transfer() {
    const bool led = candidacy().transfer(uv::read_boot_clock());
    advance();
    return led;
}

void Leadership::Group::request_transfer(const leadership::TransferCommand& command, TransferDone done) {
    const Instant now = uv::read_boot_clock();
    if (const auto result = transfers_.request(command, transfer_input(now), now)) return done(*result);
    transfer_done_ = std::move(done);
    advance();
}

leadership::Transfers::Input Leadership::Group::transfer_input(Instant now) const {
    const leadership::Leader leader = candidacy().leader(now).value_or(leadership::Leader{});
    return {.others = backend_->statuses(),
            .has_statuses = backend_->has_statuses(),
            .has_successor = backend_->has_successor(),
            .delivered = backend_->status_delivered(),
            .willing = willing(),
            .leader = leader.name,
            .token = leader.token,
            .leads = candidacy().lead(now).has_value(),
            .hands_over = handing_over()};
}

void Leadership::Group::advance_transfers(Instant now) {
    const leadership::Transfers::Decision decision = transfers_.step(transfer_input(now), now);
    if (decision.hands_over) candidacy().transfer(now);
    if (decision.campaigns) candidacy().invite(now);
    if (!decision.warning.empty()) log_warning("{}: {}", name_, decision.warning);
    // The callback responds to a client, whose next request may arrive at once.
    if (decision.result)
        owner_.loop_.post(
            [done = std::exchange(transfer_done_, nullptr), result = *decision.result] { done(result); });
}

void Leadership::Group::refuse_transfer(const std::string& reason, Instant now) {
    if (!candidacy().cancel_transfer()) return;
    log_warning("{}: the transfer is refused: {}", name_, reason);
    transfers_.refuse(reason, now);
}

void Leadership::Group::step_down_for(const std::string& successor) {
    const Instant now = uv::read_boot_clock();
    const bool began = candidacy().transfer(now, leadership::HandOver::kUrgent);
    // A partition has no statuses, and the placement chooses its successor.
    if (began && backend_->has_statuses()) transfers_.name_successor(successor, candidacy().lead(now)->token);
    advance();
}

// 5. Finishing a hand-over

void Leadership::Group::advance_hand_over(Instant now) {
    if (leader_state_->in_flight() != 0) return wait_for_requests(now);
    // wind_down() comes last: a transfer can be refused until then, but a stopped program never resumes.
    if (compare_positions(now).releases && transfers_.may_release(now) && wind_down(now))
        candidacy().on_quiesced(now);
}

void Leadership::Group::wait_for_requests(Instant now) {
    using Step = leadership::RequestWait::Step;
    const Step step = request_wait_.step(now, limits_.request_wait(*candidacy().hand_over()));
    if (step == Step::kSweep) owner_.hooks_.abort_requests(name_, AbortScope::kUnsent);
    if (step == Step::kAbort) owner_.hooks_.abort_requests(name_, AbortScope::kAdmitted);
    if (step == Step::kStuck && wind_down(now)) candidacy().on_stuck(now);
}

bool Leadership::Group::wind_down(Instant now) {
    if (now < reserved_until_) return false;
    if (standby_) standby_->program().stop_program();
    return !standby_ || !standby_->program().program_may_run();
}

// Reporting who leads

void Leadership::Group::publish_leader(Instant now) {
    const std::optional<leadership::Leader> leader = candidacy().leader(now);
    std::optional<config::HostPort> address;
    if (leader && (leader->name != self_ || leads_ || backend_->has_same_name(*leader)))
        address = backend_->address_of(*leader);
    // The log follows the token, because the leader of a group without a route has no address.
    if (const leadership::Token token = leader ? leader->token : 0;
        std::exchange(logged_token_, token) != token) {
        // A record that does not prove the group's secret has no name.
        if (!leader || leader->name.empty()) {
            log_info("{}: no member leads", name_);
        } else if (leader->name != self_) {
            log_info("{}: {} leads, with token {}", name_, leader->name, token);
        }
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

std::map<std::string, bool> Leadership::Group::members() const {
    std::map<std::string, bool> out{{self_, willing() && !transfers_.failed()}};
    for (const auto& [name, status] : backend_->statuses())
        out[name] = status.may_lead;
    return out;
}

void Leadership::Group::describe_standby(View& out) const {
    using Phase = leadership::ColdStandby::Phase;
    const leadership::ColdStandby& program = standby_->program();
    out.detail = program.describe();
    if (program.phase() == Phase::kStandingBy && transfers_.failed())
        out.detail = "marked by /health/fail, so it leads only if no other member can";
    out.lacks_wrapper = program.phase() == Phase::kNoWrapper && !only_votes();
    out.several_wrappers = program.several_wrappers();
    out.port_taken = program.phase() == Phase::kPortTaken;
    out.program_problem = program.problem();
    out.unready_reason = program.unready_reason();
    for (const auto& [name, status] : backend_->statuses()) {
        if (status.start_stalls && out.program_problem.empty())
            out.program_problem = "the program runs at " + name + ", but fails its health check";
    }
    if (!leads_ && candidacy().state() == leadership::State::kLeading) out.state = "starting";
}

Leadership::View Leadership::Group::view() const {
    const Instant now = uv::read_boot_clock();
    View out;
    out.group = name_;
    out.problem = backend_->problem();
    out.token_doubt = backend_->token_doubt();
    out.state = name_of(candidacy().state());
    out.leads = candidacy().lead(now).has_value();
    out.lease = limits_.lease;
    out.admits = out.leads && leads_;
    out.routed = routed_;
    out.standby_mismatch = standby_mismatch_;
    if (standby_) {
        describe_standby(out);
    } else if (handing_over() && now < reserved_until_) {
        out.detail = "waiting for the time that was granted to a job";
    }
    if (drain_by_) out.detail = "draining; waiting for a member that can take over";
    if (only_votes()) out.detail = "other members have a route for this group, and this member has none";
    out.granted = std::max(reserved_until_ - now, Duration(0));
    if (leader_state_->reads.alerts_loss(now)) out.loss = loss_;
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

}  // namespace outrider::proxy
