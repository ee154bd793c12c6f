// Implements Swim's failure detector. An inquiry probes one member in steps of 500 ms: by UDP, by TCP, and
// indirectly through helpers. swim.h defines the terms.
#include <algorithm>

#include "control/swim/swim.h"

namespace outrider::swim {
namespace {

constexpr Duration kStep = std::chrono::milliseconds(500);

// A requester declares a silent member dead after this many steps, if a helper agrees.
constexpr int kTimeoutSteps = 6;

// A helper reports silence after fewer steps, because its inquiry began later.
constexpr int kWitnessSteps = 4;

// A requester that hears from no helper decides alone after this many steps.
constexpr int kUnaidedSteps = 16;

constexpr std::size_t kHelpers = 3;
constexpr std::size_t kRequestersMax = 16;

// Limits the number of running inquiries. A member starts an inquiry of its own only while fewer than half as
// many are running. The rest is reserved for helping other members.
constexpr std::size_t kInquiriesMax = 64;

}  // namespace

// Starts inquiries about the next member in the ring, and about one random member. The first inquiry ensures
// that every member is pinged each second. The random one detects network partitions that do not separate
// neighbors in the ring.
void Swim::start_round() {
    for (std::size_t index = living_.index_of(self_.id) + 1;; ++index) {
        const Member& neighbour = living_.at(index);
        if (neighbour.id == self_.id) return;
        const auto running = inquiries_.find(neighbour.id);
        if (running != inquiries_.end() && running->second.own_since) continue;
        inquire(neighbour, /*own=*/true);
        for (const Peer& other : pick(1, neighbour.id))
            inquire(*living_.find(other.id), /*own=*/true);
        return;
    }
}

// Starts an inquiry about `target`, or joins the running one. `own` is false if this member only helps
// another. Returns null if too many inquiries run.
Swim::Inquiry* Swim::inquire(const Member& target, bool own) {
    const bool is_new = !inquiries_.contains(target.id);
    if (is_new && inquiries_.size() >= (own ? kInquiriesMax / 2 : kInquiriesMax)) return nullptr;
    Inquiry& inquiry = inquiries_[target.id];
    if (own && !inquiry.own_since) inquiry.own_since = inquiry.steps;
    if (is_new) {
        inquiry.target = target;
        inquiry.number = ++inquiry_number_;
        step_inquiry(inquiry);
    }
    return &inquiry;
}

void Swim::step_inquiry(Inquiry& inquiry) {
    inquiry.step_at = now_ + kStep;
    const Peer target{inquiry.target.id, inquiry.target.address};
    send(target, {.kind = Message::Kind::kPing, .number = inquiry.number});

    if (inquiry.refused || inquiry.steps >= kWitnessSteps)
        report(inquiry, inquiry.refused ? ProbeResult::kRefused : ProbeResult::kTimedOut);

    // Every other step also probes by TCP. A helper starts with TCP in its first step. A requester starts in
    // its second step, so that UDP has one step to succeed.
    const bool uses_tcp = (inquiry.steps - inquiry.own_since.value_or(-1)) % 2 != 0;
    if (!uses_tcp) return;
    effects_.probe.push_back({target, inquiry.number});

    if (!inquiry.own_since) return;
    // New helpers are drawn each time, because the last ones may be dead as well.
    for (Peer& helper : pick(kHelpers, target.id))
        send(std::move(helper),
             {.kind = Message::Kind::kPingReq, .number = inquiry.number, .members = {inquiry.target}});
}

void Swim::step_inquiries() {
    for (auto next = inquiries_.begin(); next != inquiries_.end();) {
        Inquiry& inquiry = next->second;
        ++next;  // conclude() may erase the inquiry
        if (now_ < inquiry.step_at) continue;
        ++inquiry.steps;
        step_inquiry(inquiry);
        conclude(inquiry);
    }
}

void Swim::on_ping_req(const Peer& from, const Message& request) {
    if (request.members.size() != 1 || request.members.front().id == self_.id) return;
    Inquiry* const inquiry = inquire(request.members.front(), /*own=*/false);
    if (inquiry == nullptr || inquiry->requesters.size() == kRequestersMax) return;
    inquiry->helps_until = inquiry->steps + kTimeoutSteps;
    inquiry->requesters[from.id] = {from.address, request.number};
}

void Swim::report(const Inquiry& inquiry, ProbeResult finding) {
    for (const auto& [id, requester] : inquiry.requesters)
        send({id, requester.address},
             {.kind = Message::Kind::kReport, .number = requester.number, .finding = finding});
}

void Swim::on_probe(Id member, std::uint64_t number, ProbeResult finding, Instant now) {
    now_ = now;
    // Count a success by TCP as a sign that UDP is blocked, but only if this member began the inquiry as its
    // requester. In that case, its UDP ping has gone unanswered for a whole step. A helper sends both probes
    // at the same time, so TCP may simply have been faster.
    const auto found = inquiries_.find(member);
    if (finding == ProbeResult::kAcked && found != inquiries_.end() && found->second.number == number &&
        found->second.own_since == 0)
        note_ack(member, std::nullopt);
    on_result(member, number, finding);
}

void Swim::on_result(Id member, std::uint64_t number, ProbeResult finding) {
    const auto found = inquiries_.find(member);
    if (found == inquiries_.end() || found->second.number != number || finding == ProbeResult::kTimedOut)
        return;

    Inquiry& inquiry = found->second;
    report(inquiry, finding);
    if (finding == ProbeResult::kRefused) {
        inquiry.refused = true;
        conclude(inquiry);
        return;
    }
    if (has_same_name(inquiry.target))
        effects_.notes.push_back({Effects::Note::Kind::kNameConflict, inquiry.target});
    inquiries_.erase(found);
}

void Swim::on_report(const Message& message) {
    const auto found = std::find_if(inquiries_.begin(), inquiries_.end(),
                                    [&](const auto& entry) { return entry.second.number == message.number; });
    if (found == inquiries_.end()) return;

    Inquiry& inquiry = found->second;
    if (message.finding != ProbeResult::kAcked) {
        inquiry.witness = std::max(inquiry.witness.value_or(ProbeResult::kTimedOut), message.finding);
        conclude(inquiry);
        return;
    }
    effects_.notes.push_back({Effects::Note::Kind::kUnreachable, inquiry.target});
    report(inquiry, ProbeResult::kAcked);
    inquiries_.erase(found);
}

// Ends the inquiry if its target counts as dead, or if all requesters have stopped waiting for it. It never
// erases another inquiry.
void Swim::conclude(Inquiry& inquiry) {
    const Id id = inquiry.target.id;
    if (!inquiry.own_since) {
        if (inquiry.steps >= inquiry.helps_until) inquiries_.erase(id);
        return;
    }

    const int steps = inquiry.steps - *inquiry.own_since;
    const bool one_is_enough = living_.size() == 2;
    const bool refused = inquiry.refused && (one_is_enough || inquiry.witness == ProbeResult::kRefused);
    const bool silent = steps >= kTimeoutSteps && (one_is_enough || inquiry.witness);
    if (!refused && !silent && steps < kUnaidedSteps) return;

    // The target is still in living_, because store() ends an inquiry at any change of its target.
    Member dead = *living_.find(id);
    dead.state = State::kDead;
    // Tell the target too. If it is only paused, it reads this message as soon as it resumes, and announces
    // that it is alive.
    send({id, dead.address}, {.kind = Message::Kind::kNews, .members = {dead}});
    // The death is gossiped only if a helper has confirmed it.
    merge_member(std::move(dead), inquiry.witness.has_value());
}

}  // namespace outrider::swim
