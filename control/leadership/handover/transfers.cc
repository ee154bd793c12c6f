#include "control/leadership/handover/transfers.h"

#include <algorithm>
#include <utility>

namespace outrider::leadership {
namespace {

using namespace std::chrono_literals;

// A member that has just become healthy gets this long to say so, before the leader refuses.
constexpr Duration kStatusGrace = 500ms;
// With a Lease, the leader's question and a member's response are two writes to the API server.
constexpr Duration kVolunteerGrace = 2s;
// The leader delays its release at most this long for a member that does not acknowledge the successor.
constexpr Duration kAnnounceMax = 250ms;
// A command fails after this time if the leader accepts its transfer and no result follows.
constexpr Duration kTransferMax = 1h;
// Each refused transfer may have paused writes, so a failed leader tries less and less often.
constexpr Duration kStepDownBackoffMin = 5s;
constexpr Duration kStepDownBackoffMax = 5min;
// A vacant Lease is taken well within this time, which the default `hold` covers.
constexpr Duration kLastResortWait = 1s;
constexpr std::size_t kSeenIdsMax = 256;

// Returns how long a running member may take to respond to a status, or to win a vacant lead.
Duration reply_time(Duration lease) {
    return std::max<Duration>(lease / 4, 1s);
}

// Returns how long a vacancy may last before an operator is told, or a failed member stands.
Duration vacancy_limit(Duration lease) {
    return std::max<Duration>(2 * lease, 5s);
}

}  // namespace

Transfers::Decision Transfers::step(const Input& input, Instant now) {
    Decision out;
    wake_at_ = Instant::max();
    leads_ = input.leads ? input.token : 0;
    if (input.token != 0) vacant_since_.reset();
    if (input.token == 0 && !vacant_since_) vacant_since_ = now;
    step_down_if_failed(input, now);
    respond(input, now, out);
    learn_successor(input, now, out);
    if (own_) {
        if (auto result = follow_request(input, now)) end_request(std::move(*result), now, out);
    }
    confirms_ = confirmation(input);
    stands_ = !holds_back(input, now);
    return out;
}

void Transfers::describe(MemberStatus& status) const {
    status.may_lead = status.may_lead && !failed_;
    status.leads = leads_;
    if (own_) status.transfer = own_->request;
    status.reply = reply_;
    status.confirms = confirms_;
}

// ---- the requester ----

std::optional<TransferResult> Transfers::request(const TransferCommand& command, const Input& input,
                                                 Instant now) {
    const std::string& to = command.to;
    const TransferReply* const current = reply_of(input.leader, input);
    if (own_ || input.hands_over ||
        (current != nullptr && current->stage == Stage::kAccepted && current->request.leader == input.token))
        return TransferResult{"a hand-over is in progress; try again when it has ended"};
    if (input.token != 0 && to == input.leader) return TransferResult{{}, input.leader, input.token};
    if (!input.has_statuses && !to.empty())
        return TransferResult{
            "the members of a Lease do not know each other, so a transfer cannot name a "
            "successor; run the command at the leader without --to"};
    if (!input.has_statuses && !input.leads && input.token != 0)
        return TransferResult{"with a Lease only the leader takes a transfer; run the command at " +
                              input.leader};
    if (!to.empty() && to != self_ && !input.others.contains(to)) {
        std::string names = self_;
        for (const auto& [name, status] : input.others)
            names += ", " + name;
        return TransferResult{"this sidecar hears no member named " + to + "; it knows " + names};
    }
    if (input.token == 0) {
        if (!command.force || to.empty()) return TransferResult{"no member leads"};
        if (!may_lead(to, input)) return TransferResult{to + " may not lead: see its /ready and its log"};
    }
    begin_request(command, input, now);
    return std::nullopt;
}

void Transfers::begin_request(const TransferCommand& command, const Input& input, Instant now) {
    own_ = OwnRequest{{input.token, command.to, command.force, random_.next() | 1}, input.leader};
    // Without a leader only the target can act, so the request stays until the election has ended.
    own_->waits = command.waits || input.token == 0;
    own_->deadline = now + 2 * reply_time(lease_);
}

std::optional<TransferResult> Transfers::follow_request(const Input& input, Instant now) {
    const TransferReply* reply = reply_of(own_->leader, input);
    if (reply != nullptr && reply->request.id != own_->request.id) reply = nullptr;
    if (reply != nullptr && reply->stage == Stage::kRefused) return TransferResult{reply->refusal};
    if (reply != nullptr && reply->stage == Stage::kAccepted && !std::exchange(own_->accepted, true))
        own_->deadline = now + kTransferMax;
    if (own_->accepted && !own_->waits) return TransferResult{};
    if (input.token == 0 || input.token != own_->request.leader) return await_successor(input, now);
    if (reply != nullptr && !own_->accepted && !std::exchange(own_->offered, true))
        own_->deadline = now + 3 * reply_time(lease_);
    if (!reached(own_->deadline, now)) return std::nullopt;
    return TransferResult{"the leader " + own_->leader +
                          (own_->offered || own_->accepted ? " stopped responding, and may still hand over"
                                                           : " does not respond")};
}

std::optional<TransferResult> Transfers::await_successor(const Input& input, Instant now) {
    if (leader_is_certain(input)) {
        const std::string& to = own_->request.to;
        TransferResult out{{}, input.leader, input.token};
        if (!to.empty() && input.leader != to)
            out.failure = to + " did not take over; " + input.leader + " leads";
        if (to.empty() && input.leader == own_->leader)
            out.failure = "no other member took over; " + input.leader + " leads again";
        return out;
    }
    if (!own_->vacant_since) own_->vacant_since = now;
    if (!reached(*own_->vacant_since + vacancy_limit(lease_), now)) return std::nullopt;
    return TransferResult{"no member has taken over yet; see the members' logs"};
}

void Transfers::end_request(TransferResult result, Instant now, Decision& out) {
    if (own_->by_operator) {
        out.result = std::move(result);
    } else if (!result.failure.empty()) {
        out.warning = "this sidecar got /health/fail, but could not hand over: " + result.failure;
        step_down_backoff_ = std::clamp(2 * step_down_backoff_, kStepDownBackoffMin, kStepDownBackoffMax);
        step_down_at_ = now + step_down_backoff_;
    }
    own_.reset();
}

void Transfers::set_failed(bool failed) {
    failed_ = failed;
    step_down_at_ = {};
    step_down_backoff_ = {};
}

void Transfers::step_down_if_failed(const Input& input, Instant now) {
    if (!failed_ || own_ || !input.leads || input.hands_over) return;
    if (!another_may_lead(input) || !reached(step_down_at_, now)) return;
    begin_request({{}, false, true}, input, now);
    own_->by_operator = false;
}

// ---- the leader ----

void Transfers::respond(const Input& input, Instant now, Decision& out) {
    if (reply_) {
        const bool same_term = input.leads && input.token == reply_->request.leader;
        // An accepted reply outlasts its term, because it makes the others hold back.
        const bool over =
            reply_->stage == Stage::kAccepted
                ? (same_term ? !input.hands_over : !named_ || input.leads)
                : !same_term || !still_wanted(input) || reached(replied_at_ + 4 * reply_time(lease_), now);
        if (over) reply_.reset();
    }
    if (!reply_ && input.leads) take_next_request(input, now);
    if (reply_ && reply_->stage == Stage::kOffered) consider(input, now, out);
    if (announced_) return;
    // `delivered` covers the reply only after a step has published the reply.
    if (announce_until_ == Instant::max()) {
        announce_until_ = now + kAnnounceMax;
    } else {
        announced_ = input.delivered;
    }
    reached(announce_until_, now);
}

void Transfers::take_next_request(const Input& input, Instant now) {
    const auto take = [&](const std::string& from, const TransferRequest& request) {
        if (reply_ || request.leader != input.token || !first_sight(request.id)) return;
        reply_ = TransferReply{request, Stage::kOffered};
        requester_ = from;
        replied_at_ = now;
    };
    if (own_) take(self_, own_->request);
    for (const auto& [name, status] : input.others) {
        if (status.transfer) take(name, *status.transfer);
    }
}

void Transfers::consider(const Input& input, Instant now, Decision& out) {
    if (input.hands_over) return refuse(self_ + " is already handing over", now);
    const std::string silent = unconfirmed(input);
    // The deadline comes first, because a leader that was frozen reads old confirmations.
    const bool late = reached(replied_at_ + 2 * reply_time(lease_), now);
    if (const std::string why = objection(input); !why.empty()) {
        const Duration grace = input.has_statuses ? kStatusGrace : kVolunteerGrace;
        if (reached(replied_at_ + grace, now)) refuse(why, now);
    } else if (late) {
        refuse(silent.empty() ? "the request has expired" : silent + " does not respond", now);
    } else if (silent.empty()) {
        reply_->stage = Stage::kAccepted;
        announced_ = reply_->request.to.empty() && !named_;
        announce_until_ = Instant::max();
        out.hands_over = true;
    }
}

std::string Transfers::objection(const Input& input) const {
    const std::string& to = reply_->request.to;
    if (to.empty()) return another_may_lead(input) ? "" : "no other member may lead";
    if (!input.others.contains(to)) return "the leader does not hear " + to;
    return may_lead(to, input)
               ? ""
               : to + " may not lead: it is unhealthy, failed, starting or draining, or has no wrapper";
}

// Returns a member whose confirmation is missing, or an empty string.
std::string Transfers::unconfirmed(const Input& input) const {
    for (const std::string& name : {reply_->request.to, requester_}) {
        if (name.empty() || name == self_) continue;
        const auto member = input.others.find(name);
        if (member == input.others.end() || member->second.confirms != reply_->request.id) return name;
    }
    return {};
}

bool Transfers::still_wanted(const Input& input) const {
    if (requester_ == self_) return own_ && own_->request == reply_->request;
    const auto member = input.others.find(requester_);
    return member != input.others.end() && member->second.transfer == reply_->request;
}

void Transfers::name_successor(const std::string& to, Token token) {
    if (accepted()) return;
    stepped_down_ = token;
    reply_ = TransferReply{{token, to, false, random_.next() | 1}, Stage::kAccepted};
    requester_ = self_;
    announced_ = false;
    announce_until_ = Instant::max();
}

void Transfers::refuse(const std::string& reason, Instant now) {
    if (!reply_) return;
    reply_->stage = Stage::kRefused;
    reply_->refusal = reason.substr(0, kRefusalBytesMax);
    replied_at_ = now;
    announced_ = true;
}

std::optional<TransferRequest> Transfers::accepted() const {
    if (!reply_ || reply_->stage != Stage::kAccepted || reply_->request.leader != leads_) return std::nullopt;
    return reply_->request;
}

// ---- every member ----

// The successor is remembered here, because the former leader's status may disappear before the election
// ends.
void Transfers::learn_successor(const Input& input, Instant now, Decision& out) {
    const auto name = [&](const TransferRequest& request) {
        named_ = request.to.empty() ? std::nullopt : std::optional(request);
        named_since_.reset();
        out.campaigns = request.to == self_;
    };
    bool withdrawn = true;  // a request made without a leader
    const auto read = [&](const std::optional<TransferReply>& reply, const TransferRequest* request) {
        if (reply && reply->stage == Stage::kAccepted && reply->request.leader >= named_term_ &&
            (input.token == 0 || reply->request.leader >= input.token) && reply->request.id != named_id_) {
            named_id_ = reply->request.id;
            named_term_ = reply->request.leader;
            name(reply->request);
        }
        if (request == nullptr || request->leader != 0 || !request->force) return;
        if (first_sight(request->id) && input.token == 0) name(*request);
        withdrawn = withdrawn && named_ != *request;
    };
    read(reply_, own_ ? &own_->request : nullptr);
    for (const auto& [member, status] : input.others)
        read(status.reply, status.transfer ? &*status.transfer : nullptr);
    if (named_ && named_->leader == 0 && withdrawn) named_.reset();
    if (!named_) return;
    if (input.token != 0 && input.token == named_->leader) {
        const TransferReply* const reply = reply_of(input.leader, input);
        const bool goes_on = reply != nullptr && reply->stage == Stage::kAccepted;
        if (!goes_on && (input.leads || input.others.contains(input.leader))) named_.reset();
        named_since_.reset();
        return;
    }
    if (!named_since_) named_since_ = now;
    if (leader_is_certain(input) || reached(*named_since_ + vacancy_limit(lease_), now)) named_.reset();
}

bool Transfers::holds_back(const Input& input, Instant now) {
    if (named_ && named_->to != self_ && may_lead(named_->to, input)) {
        // The successor may lack writes, and then a third member must win before the unreachable one.
        const Duration wait = (named_->leader == stepped_down_ ? 2 : 1) * reply_time(lease_);
        if (!named_since_ || !reached(*named_since_ + wait, now)) return true;
    }
    if (!failed_ || (input.has_statuses && !another_may_lead(input))) return false;
    // Without statuses only a vacancy shows that no other member may lead. Requests wait meanwhile.
    const Duration wait = input.has_statuses ? vacancy_limit(lease_) : kLastResortWait;
    return !(vacant_since_ && reached(*vacant_since_ + wait, now));
}

std::uint64_t Transfers::confirmation(const Input& input) const {
    const TransferReply* const offer = input.leads ? nullptr : reply_of(input.leader, input);
    if (offer == nullptr || offer->stage != Stage::kOffered) return 0;
    const bool target = offer->request.to == self_;
    if (target ? !may_lead(self_, input) : !own_ || own_->request != offer->request) return 0;
    return offer->request.id;
}

// ---- helpers ----

const TransferReply* Transfers::reply_of(const std::string& member, const Input& input) const {
    if (member == self_) return reply_ ? &*reply_ : nullptr;
    const auto found = input.others.find(member);
    return found != input.others.end() && found->second.reply ? &*found->second.reply : nullptr;
}

bool Transfers::may_lead(const std::string& member, const Input& input) const {
    if (member == self_) return input.willing && !failed_;
    const auto found = input.others.find(member);
    return found != input.others.end() && found->second.may_lead;
}

bool Transfers::another_may_lead(const Input& input) const {
    if (!input.has_statuses) return input.has_successor;
    return std::any_of(input.others.begin(), input.others.end(),
                       [](const auto& other) { return other.second.may_lead; });
}

// A member knows of a leader as soon as that one proposes itself, and the proposal may still fail.
bool Transfers::leader_is_certain(const Input& input) const {
    if (input.token == 0 || input.leads || !input.has_statuses) return input.token != 0;
    const auto leader = input.others.find(input.leader);
    return leader != input.others.end() && leader->second.leads == input.token;
}

bool Transfers::first_sight(std::uint64_t id) {
    if (std::find(seen_.begin(), seen_.end(), id) != seen_.end()) return false;
    if (seen_.size() == kSeenIdsMax) seen_.pop_front();
    seen_.push_back(id);
    return true;
}

bool Transfers::reached(Instant at, Instant now) {
    if (now < at) wake_at_ = std::min(wake_at_, at);
    return now >= at;
}

}  // namespace outrider::leadership
