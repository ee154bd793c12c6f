#include "control/leadership/key_election.h"

#include <algorithm>
#include <utility>

#include "control/leadership/bugs.h"

namespace outrider::leadership {
namespace {

using namespace std::chrono_literals;

constexpr int kFailuresMax = 4;

}  // namespace

KeyElection::KeyElection(Settings settings, std::uint64_t seed, Instant now)
    : Candidacy(0, seed, now), settings_(std::move(settings)), takeover_delay_(settings_.takeover_delay) {
    // With a takeover delay, the process waits for the watch instead of reading at once.
    if (takeover_delay_ != 0s) try_after(0s, settings_.poll);
}

void KeyElection::on_time(Instant now, WallTime) {
    now_ = now;
    if (lead_ && now >= lead_->until) end_lead(false);
    if (step_ != Step::kNone || now < try_at_ || !renews_) return;
    ++round_;
    changed_ = false;
    send_request(lease_ != 0 ? Kind::kRenew : Kind::kRead);
}

Instant KeyElection::wake_at() const {
    Instant at = step_ == Step::kNone && renews_ ? try_at_ : now_ + settings_.lease;
    if (aside_until_ > now_) at = std::min(at, aside_until_);  // state() changes then
    return lead_ ? std::min(at, lead_->until) : at;
}

std::vector<Request> KeyElection::take_requests() {
    return std::exchange(requests_, {});
}

std::optional<Leader> KeyElection::leader(Instant now) const {
    if (auto own = lead(now)) return own;
    return heard_;
}

// ---- a round ----

// Returns whether a response belongs to the round in progress. An expired leadership also ends its round.
bool KeyElection::expects(std::uint64_t round, Instant now) {
    now_ = now;
    if (lead_ && now >= lead_->until) end_lead(false);
    return round == round_ && step_ != Step::kNone;
}

void KeyElection::send_request(Kind kind) {
    Request request{kind, round_, lease_, {}, 0, timeout_of(kind)};
    switch (kind) {
        case Kind::kRead:
            step_ = Step::kReading;
            break;
        case Kind::kGrant:
        case Kind::kRenew:
            step_ = kind == Kind::kGrant ? Step::kGranting : Step::kRenewing;
            leased_ = now_;
            break;
        case Kind::kTake:
            step_ = Step::kTaking;
            taken_with_ = lease_;
            request.leader = {settings_.self, settings_.host, settings_.port, token_, {}, {}};
            request.token_revision = token_revision_;
            break;
        case Kind::kRevoke:
            break;
    }
    requests_.push_back(std::move(request));
}

// A renewal that times out leaves time for a second one. Only writes wait for the quorum's disks.
Duration KeyElection::timeout_of(Kind kind) const {
    const bool writes = kind != Kind::kRead && kind != Kind::kRenew && !bug(Bug::kShortWrites);
    return writes ? settings_.lease : settings_.lease / 3;
}

void KeyElection::on_leased(std::uint64_t round, bool held, Instant now) {
    if (!expects(round, now)) return;
    if (!held) {
        drop_lease();
        if (lead_) return end_lead(false);
        return end_round(0ms, kTryWithin);
    }
    if (bug(Bug::kKeysCountFromResponse)) leased_ = now;
    if (lead_ && bug(Bug::kRenewsWithoutRead)) return win(lead_->token);
    send_request(step_ == Step::kGranting ? Kind::kTake : Kind::kRead);
}

void KeyElection::on_keys(std::uint64_t round, const Keys& keys, Instant now, WallTime wall) {
    if (!expects(round, now)) return;
    informed_ = true;
    // A quorum may serve reads but refuse writes, so the backoff grows until a leader exists.
    const bool abandoned = keys.leader && keys.lease != lease_ && is_own(keys.lease);
    if (keys.leader && !abandoned) failures_ = 0;
    tokens_.observe(keys.token);
    if (keys.leader) tokens_.observe(keys.leader->token);
    const bool own =
        keys.leader && lease_ != 0 &&
        (bug(Bug::kKeysLeaseOfName) ? keys.leader->name == settings_.self : keys.lease == lease_);
    if (own && (lead_ || may_lead())) return win(keys.leader->token);
    if (changed_ && !lead_) return end_round(0ms, 0ms);  // the watch knows better
    follow(keys.leader, is_own(keys.lease));
    if (lead_) return end_lead(false);
    if (abandoned) {
        revoke(keys.lease);
        return back_off();
    }
    if (keys.leader || !may_lead() || !eligible_) {
        drop_lease();
        // A change wakes this process earlier, unless the watch is silent.
        const bool aside = !keys.leader && aside_until_ > now;
        if (aside) return end_round(aside_until_ - now, aside_until_ - now);
        return end_round(settings_.poll, settings_.poll);
    }
    if (const Instant at = *free_since_ + takeover_delay_; now < at) {
        drop_lease();
        const Duration wait = std::min(at - now, settings_.poll);
        return end_round(wait, wait);
    }
    token_ = tokens_.next(token_at(wall));
    token_revision_ = keys.token_revision;
    take();
}

void KeyElection::follow(const std::optional<Leader>& leader, bool own) {
    if (leader) {
        free_since_.reset();
    } else if (!free_since_) {
        free_since_ = now_;
    }
    if (!leader || own) {
        heard_.reset();
        return;
    }
    const Instant since = heard_ && heard_->token == leader->token ? heard_->since : now_;
    heard_ = leader;
    heard_->since = since;
    heard_->until = Instant::max();
}

void KeyElection::take() {
    if (lease_ != 0) return send_request(Kind::kTake);
    lease_ = static_cast<LeaseId>(random_.next() >> 1) | 1;
    send_request(Kind::kGrant);
}

void KeyElection::on_taken(std::uint64_t round, bool written, Instant now) {
    if (!expects(round, now)) return;
    if (!written) return end_round(0ms, kTryWithin);
    // After slow writes a renewal is due. It comes first, or the lead could end right after it began.
    if (now >= leased_ + settings_.lease / 3 && !bug(Bug::kLeadsOnOldGrant)) return end_round(0ms, 0ms);
    win(token_);
}

void KeyElection::win(Token token) {
    const Instant until =
        leased_ + settings_.lease - (bug(Bug::kKeysTrustWholeLease) ? Duration{} : drift(settings_.lease));
    if (!lead_) lead_ = Leader{settings_.self, settings_.host, settings_.port, token, now_, until};
    lead_->until = until;
    heard_.reset();
    free_since_.reset();
    failures_ = 0;
    step_ = Step::kNone;
    try_at_ = leased_ + settings_.lease / 3;
}

void KeyElection::on_failed(std::uint64_t round, Instant now) {
    if (!expects(round, now)) return;
    // The next round finds out whether a kTake took effect. If that round fails too, the lease must end.
    // Otherwise renewals whose responses are lost would keep `leader` for a process that never leads.
    const bool keeps = step_ == Step::kTaking || (step_ != Step::kGranting && bug(Bug::kRenewsUnheard));
    if (!lead_ && !keeps) drop_lease();
    back_off();
}

void KeyElection::back_off() {
    const Duration delay = std::min<Duration>(50ms * (1 << failures_), settings_.lease / 10);
    end_round(delay / 5, delay);
    failures_ = std::min(failures_ + 1, kFailuresMax);
}

void KeyElection::on_refused(std::uint64_t round, Instant now) {
    if (expects(round, now) && !lead_) drop_lease();
    on_failed(round, now);
}

void KeyElection::set_takeover_delay(Duration takeover_delay, Instant now) {
    now_ = now;
    const bool sooner = takeover_delay < takeover_delay_;
    takeover_delay_ = takeover_delay;
    if (sooner && free_since_ && !lead_ && step_ == Step::kNone) try_at_ = now;
}

void KeyElection::on_watch_event(const std::optional<Leader>& leader, LeaseId lease, Instant now) {
    now_ = now;
    // The quorum may lose its data before the next read.
    if (leader) tokens_.observe(leader->token);
    if (lead_) {
        // The event may be old, or a person has deleted the key. A renewal finds out.
        if (!leader || lease != lease_) try_at_ = now;
        return;
    }
    informed_ = true;
    const bool own = leader && is_own(lease);
    follow(leader, own);
    if (step_ != Step::kNone) {
        changed_ = true;  // this round's read may predate
        return;
    }
    if (leader && !own) {
        drop_lease();
        try_after(settings_.poll, settings_.poll);
    } else {
        const Duration wait = own ? Duration(0) : std::min(takeover_delay_, settings_.poll);
        try_after(wait, wait + kTryWithin);
    }
}

void KeyElection::end_round(Duration delay_min, Duration delay_max) {
    step_ = Step::kNone;
    if (changed_) return try_after(0ms, kTryWithin);
    try_after(delay_min, delay_max);
}

void KeyElection::drop_lease() {
    if (lease_ != 0) revoke(std::exchange(lease_, 0));
}

void KeyElection::revoke(LeaseId lease) {
    requests_.push_back({Kind::kRevoke, 0, lease, {}, 0, timeout_of(Kind::kRevoke)});
}

// True for the lease of this process, and for a former one that `leader` may still be attached to.
bool KeyElection::is_own(LeaseId lease) const {
    return lease != 0 && (lease == lease_ || (lease == taken_with_ && !bug(Bug::kRevokesOnce)));
}

// ---- Candidacy's hooks ----

void KeyElection::abort_round() {
    step_ = Step::kNone;
    if (!lead_) drop_lease();
}

void KeyElection::lead_ended(bool) {
    step_ = Step::kNone;
    if (!bug(Bug::kKeysReuseEndedLease)) drop_lease();
}

}  // namespace outrider::leadership
