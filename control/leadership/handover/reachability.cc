#include "control/leadership/handover/reachability.h"

#include <algorithm>
#include <utility>

#include "base/contains.h"

namespace outrider::leadership {
namespace {

// A reporter is a member that reports its leader as unreachable. A member probes at most this many
// reporters as possible successors. Members go through the reporters in name order, so in a large group
// they all probe the same ones.
constexpr std::size_t kSuccessorsMax = 4;

// Returns for how long `condition` has held without a break, or a negative time if it does not hold. `since`
// keeps the start between calls.
Duration held_for(bool condition, std::optional<Instant>& since, Instant now) {
    if (!condition) {
        since.reset();
        return Duration(-1);
    }
    if (!since) since = now;
    return now - *since;
}

}  // namespace

Reachability::Effects Reachability::step(const Elections& elections, const MemberStatuses& others,
                                         Instant now) {
    reporters_.clear();
    for (const auto& [name, status] : others) {
        if (elections.leads && status.reach.unreachable.contains(settings_.self)) reporters_.push_back(name);
    }

    Effects out;
    const std::vector<std::string> wanted = probe_targets(elections, others, now);
    std::erase_if(links_,
                  [&](const auto& link) { return !link.second.sent && !contains(wanted, link.first); });
    for (const std::string& member : wanted) {
        Link& link = links_[member];
        if (link.sent || now < link.probe_at) continue;
        link.sent = now;
        link.probe_at = now + settings_.lease / 3;
        out.probe.push_back(member);
    }

    compose_status(elections, others);
    problem_ = find_problem(elections, others, now);
    if (status_.ineligible) {
        status_.ineligible = !may_return(others, now);
    } else {
        out.step_down_for = find_successor(others, now);
        status_.ineligible = settings_.partitioned && out.step_down_for;
    }
    return out;
}

void Reachability::on_probe(const std::string& member, Outcome outcome, Instant now) {
    const auto found = links_.find(member);
    if (found == links_.end() || !found->second.sent) return;

    Link& link = found->second;
    const Instant sent = *std::exchange(link.sent, std::nullopt);
    link.outcome = outcome;
    const bool failed = outcome == Outcome::kFailed || outcome == Outcome::kRefused;
    // A probe also times out when this process was paused, so one failure is never enough.
    const Duration failing_for = held_for(failed, link.failing_since, sent);
    link.lost = failing_for >= probe_timeout(settings_.lease) && now - *link.failing_since >= settings_.lease;
}

void Reachability::on_response(const std::string& leader, Instant now) {
    Link& link = links_[leader];
    link.probe_at = now + settings_.lease / 2;
    link.outcome = Outcome::kLeads;
    link.failing_since.reset();
    link.lost = false;
}

bool Reachability::last_outcome_is(const std::string& member, Outcome outcome) const {
    const auto found = links_.find(member);
    return found != links_.end() && found->second.outcome == outcome;
}

// Returns the members to probe: the leaders, the possible successors, and the members that have stepped down.
std::vector<std::string> Reachability::probe_targets(const Elections& elections, const MemberStatuses& others,
                                                     Instant now) {
    const bool served =
        settings_.partitioned || elections.leads ||
        (!elections.leaders.empty() && last_outcome_is(elections.leaders.front(), Outcome::kLeads));
    // If no known leader has admitted requests for a whole lease, probe the other members to find the leader.
    // This member may be cut off from the election, and know only a former leader.
    const bool searches = held_for(!served, unserved_since_, now) >= settings_.lease;
    const bool involved = !reporters_.empty() || !status_.unreachable.empty();

    std::vector<std::string> out = elections.leaders;
    std::size_t successors = 0;
    for (const auto& [name, status] : others) {
        if (status.reach.port == 0 || contains(out, name)) continue;
        const bool successor =
            involved && status.may_lead && !status.reach.unreachable.empty() && successors < kSuccessorsMax;
        if (successor) ++successors;
        const bool has_room = out.size() < elections.leaders.size() + MemberSet::kSizeMax;
        if (successor || (has_room && (searches || status.reach.ineligible))) out.push_back(name);
    }
    return out;
}

// Rebuilds status_, which this member publishes. It lists successful probes only while some member is
// unreachable or has stepped down. The status therefore rarely changes. That matters with backend =
// "control", where each change costs a write to the control plane.
void Reachability::compose_status(const Elections& elections, const MemberStatuses& others) {
    ReachStatus out;
    out.ineligible = status_.ineligible;
    for (const std::string& leader : elections.leaders) {
        // Do not report a leader as unreachable if it only refuses this member's secret. This sidecar may
        // belong to another service, and must not be able to make that leader step down.
        if (links_[leader].lost && last_outcome_is(leader, Outcome::kFailed)) out.unreachable.insert(leader);
    }
    for (const std::string& reporter : reporters_)
        out.reporters.insert(reporter);

    for (const auto& [name, status] : others) {
        const bool matters =
            status.reach.ineligible || (!out.unreachable.empty() && !status.reach.unreachable.empty());
        if (matters && (last_outcome_is(name, Outcome::kLeads) || last_outcome_is(name, Outcome::kReached)))
            out.reached.insert(name);
    }

    if (settings_.hears_renewals && elections.leads) out.leader = settings_.self;
    if (settings_.hears_renewals && !elections.leaders.empty()) out.leader = elections.leaders.front();
    status_ = std::move(out);
}

std::optional<Reachability::Problem> Reachability::find_problem(const Elections& elections,
                                                                const MemberStatuses& others, Instant now) {
    const std::string unheard = unheard_leader(elections, others);
    if (held_for(!unheard.empty(), unheard_since_, now) >= settings_.lease)
        return Problem{Problem::Kind::kUnheard, unheard};

    // With partitions, become unready only if some other member reaches all of its leaders. If every member
    // fails to reach some leader, they all stay ready, so that the working partitions are still served.
    const bool unready =
        !settings_.partitioned || std::any_of(others.begin(), others.end(), [](const auto& other) {
            return other.second.reach.port != 0 && other.second.reach.unreachable.empty();
        });
    for (const std::string& leader : elections.leaders) {
        if (!links_[leader].lost) continue;
        if (last_outcome_is(leader, Outcome::kRefused))
            return Problem{Problem::Kind::kRefused, leader, unready};

        // Distinguish an unreachable leader from a dead one. The leader is alive if this member still hears
        // its renewals. The leader is also alive if its status lists this member as a reporter. This member
        // becomes a reporter only after a whole lease of failed probes, so the leader must have updated its
        // status after the probes began to fail.
        const auto status = others.find(leader);
        const bool acknowledged =
            status != others.end() && status->second.reach.reporters.contains(settings_.self);
        if (settings_.hears_renewals || acknowledged)
            return Problem{Problem::Kind::kUnreachable, leader, unready};
        // Without statuses, the leader cannot acknowledge the report. It may simply be dead, so this member
        // stays ready.
        if (!settings_.has_statuses)
            return Problem{.kind = Problem::Kind::kUnreachable, .leader = leader, .unready = false};
    }
    return {};
}

// Returns a member that is leading without this member knowing it as the leader, or an empty string.
std::string Reachability::unheard_leader(const Elections& elections, const MemberStatuses& others) const {
    if (settings_.partitioned || elections.leads) return {};
    for (const auto& [name, status] : others) {
        const std::string& reported_leader = status.reach.leader;
        if (elections.leaders.empty() && !reported_leader.empty() && reported_leader != settings_.self)
            return reported_leader;
        const bool known = !elections.leaders.empty() && elections.leaders.front() == name;
        if (!known && last_outcome_is(name, Outcome::kLeads)) return name;
    }
    return {};
}

// Returns the successor if this leader must step down now, and nothing otherwise. The successor is the
// reporter that the most members can reach. Each step-down doubles the backoff before the next one.
std::optional<std::string> Reachability::find_successor(const MemberStatuses& others, Instant now) {
    const auto forwards = [](const auto& other) { return other.second.reach.port != 0; };
    const auto running = static_cast<std::size_t>(std::count_if(others.begin(), others.end(), forwards));
    const Duration reported =
        held_for(!reporters_.empty() && reporters_.size() >= running, reported_since_, now);
    if (now - stepped_down_at_ > 4 * kBackoffLeasesMax * settings_.lease) backoff_ = Duration(0);
    // Wait first, so that the probes of possible successors can finish, and outdated reports can be
    // withdrawn.
    if (reported < probe_timeout(settings_.lease) + backoff_) return {};

    std::string best;
    std::size_t best_count = 0;
    for (const std::string& name : reporters_) {
        std::size_t count =
            last_outcome_is(name, Outcome::kLeads) || last_outcome_is(name, Outcome::kReached);
        for (const auto& [other, status] : others)
            count += status.reach.reached.contains(name);
        if (!others.at(name).may_lead || count <= best_count) continue;
        best = name;
        best_count = count;
    }
    if (best.empty()) return {};

    stepped_down_at_ = now;
    reported_since_.reset();
    backoff_ = std::clamp(2 * backoff_, settings_.lease, kBackoffLeasesMax * settings_.lease);
    return best;
}

// Returns whether this member, which has stepped down, may lead partitions again. It may do so once its
// backoff has passed and another member reaches it. It may also do so if no other member is eligible to lead.
bool Reachability::may_return(const MemberStatuses& others, Instant now) const {
    bool reached = false;
    bool needed = true;
    for (const auto& [name, status] : others) {
        reached |= status.reach.reached.contains(settings_.self);
        needed &= !status.may_lead;
    }
    return needed || (reached && now - stepped_down_at_ >= backoff_);
}

}  // namespace outrider::leadership
