// Detects failed members: by UDP pings, by TCP, and by indirect pings through helpers.
#include <algorithm>

#include "control/swim/bugs.h"
#include "control/swim/swim.h"

namespace outrider::swim {
namespace {

constexpr Duration kStep = std::chrono::milliseconds(500);
constexpr int kTimeoutSteps = 6;   // the requester waits three seconds
constexpr int kWitnessSteps = 4;   // a helper begins later
constexpr int kUnaidedSteps = 16;  // no helper is left
constexpr std::size_t kHelpers = 3;
constexpr std::size_t kRequestersMax = 16;
// A member starts its own inquiries only below half of this limit, so it can always help others.
constexpr std::size_t kInquiriesMax = 64;

}  // namespace

// Pinging the ring neighbour ensures that every member is pinged each second. Pinging a random member finds
// the partitions that spare neighbours.
void Swim::start_round() {
    for (std::size_t index = living_.index_of(self_.id) + 1;; ++index) {
        const Member& neighbour = living_.at(index);
        if (neighbour.id == self_.id) return;
        const auto running = inquiries_.find(neighbour.id);
        if (running != inquiries_.end() && running->second.own_since) continue;
        inquire(neighbour, true);
        for (const Peer& other : pick(1, neighbour.id))
            inquire(*living_.find(other.id), true);
        return;
    }
}

// Returns null when too many inquiries run.
Swim::Inquiry* Swim::inquire(const Member& target, bool own) {
    const bool is_new = !inquiries_.contains(target.id);
    if (is_new && inquiries_.size() >= (own ? kInquiriesMax / 2 : kInquiriesMax)) return nullptr;
    Inquiry& inquiry = inquiries_[target.id];
    if (own && !inquiry.own_since) inquiry.own_since = inquiry.steps;
    if (is_new) {
        inquiry.target = target;
        inquiry.number = ++numbers_;
        step(inquiry);
    }
    return &inquiry;
}

void Swim::step(Inquiry& inquiry) {
    inquiry.step_at = now_ + kStep;
    const Peer target{inquiry.target.id, inquiry.target.address};
    send(target, {.kind = Message::Kind::kPing, .number = inquiry.number});
    if (inquiry.refused || inquiry.steps >= kWitnessSteps)
        report(inquiry, inquiry.refused ? ProbeResult::kRefused : ProbeResult::kTimedOut);
    // Every other step uses TCP. A helper starts with TCP, and the requester waits for one step.
    if ((inquiry.steps - inquiry.own_since.value_or(-1)) % 2 == 0) return;
    effects_.probe.push_back({target, inquiry.number});
    if (!inquiry.own_since) return;
    // New helpers are drawn each time, because the last ones may be dead as well.
    for (Peer& helper : pick(kHelpers, target.id))
        send(std::move(helper),
             {.kind = Message::Kind::kPingReq, .number = inquiry.number, .members = {inquiry.target}});
}

void Swim::step_inquiries() {
    for (auto next = inquiries_.begin(); next != inquiries_.end();) {
        Inquiry& inquiry = (next++)->second;
        if (now_ < inquiry.step_at) continue;
        ++inquiry.steps;
        step(inquiry);
        conclude(inquiry);
    }
}

void Swim::on_ping_req(const Peer& from, const Message& help) {
    if (help.members.size() != 1 || help.members.front().id == self_.id) return;
    Inquiry* const inquiry = inquire(help.members.front(), false);
    if (inquiry == nullptr || inquiry->requesters.size() == kRequestersMax) return;
    inquiry->helps_until = inquiry->steps + kTimeoutSteps;
    inquiry->requesters[from.id] = {from.address, help.number};
}

void Swim::report(const Inquiry& inquiry, ProbeResult finding) {
    for (const auto& [id, requester] : inquiry.requesters)
        send({id, requester.address},
             {.kind = Message::Kind::kReport, .number = requester.number, .finding = finding});
}

void Swim::on_probe(Id member, std::uint64_t number, ProbeResult finding, Instant now) {
    now_ = now;
    // A requester's ping has had a whole step to get its ack. A helper sends both probes at once.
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
        return conclude(inquiry);
    }
    if (has_same_name(inquiry.target))
        effects_.notes.push_back({Effects::Note::Kind::kNameConflict, inquiry.target});
    inquiries_.erase(found);
}

void Swim::on_report(const Message& message) {
    const auto found = std::find_if(inquiries_.begin(), inquiries_.end(),
                                    [&](const auto& one) { return one.second.number == message.number; });
    if (found == inquiries_.end()) return;
    Inquiry& inquiry = found->second;
    if (message.finding != ProbeResult::kAcked) {
        inquiry.witness = std::max(inquiry.witness.value_or(ProbeResult::kTimedOut), message.finding);
        return conclude(inquiry);
    }
    effects_.notes.push_back({Effects::Note::Kind::kUnreachable, inquiry.target});
    report(inquiry, ProbeResult::kAcked);
    inquiries_.erase(found);
}

// Ends this inquiry, and no other, if it has found a death or no requester waits for it.
void Swim::conclude(Inquiry& inquiry) {
    const Id id = inquiry.target.id;
    if (!inquiry.own_since) {
        if (inquiry.steps >= inquiry.helps_until) inquiries_.erase(id);
        return;
    }
    const int steps = inquiry.steps - *inquiry.own_since;
    const bool one_is_enough = living_.size() == 2 || bug(Bug::kOneWitness);
    const bool refused = inquiry.refused && (one_is_enough || inquiry.witness == ProbeResult::kRefused);
    const bool silent = steps >= kTimeoutSteps && (one_is_enough || inquiry.witness);
    if (!refused && !silent && steps < kUnaidedSteps) return;
    // An own inquiry is about a living member: store() ends it at any change.
    Member dead = *living_.find(id);
    dead.state = State::kDead;
    // A member that is only paused reads this first when it resumes.
    send({id, dead.address}, {.kind = Message::Kind::kNews, .members = {dead}});
    take(std::move(dead), inquiry.witness || bug(Bug::kOneWitness));
}

}  // namespace outrider::swim
