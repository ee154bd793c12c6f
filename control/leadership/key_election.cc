#include "control/leadership/key_election.h"

#include <algorithm>
#include <utility>

namespace outrider::leadership {
namespace {

using namespace std::chrono_literals;

// The maximum number of times that the backoff doubles.
constexpr int kFailuresMax = 4;

}  // namespace

KeyElection::KeyElection(Settings settings, std::uint64_t seed, Instant now)
    : Candidacy(0, seed, now), settings_(std::move(settings)), takeover_delay_(settings_.takeover_delay) {
    // With a takeover delay, another member is preferred as the leader, so there is no hurry. Postpone the
    // first read by a random time. A watch event can still trigger it earlier.
    if (takeover_delay_ != 0s) schedule_round(0s, settings_.poll);
}

void KeyElection::on_time(Instant now, WallTime) {
    now_ = now;
    if (own_term_ && now >= own_term_->until) end_own_term(/*released=*/false);
    if (step_ != Step::kNone || now < next_round_at_ || !renews_) return;

    ++round_;
    changed_ = false;
    send_request(lease_ != 0 ? Kind::kRenew : Kind::kRead);
}

Instant KeyElection::wake_at() const {
    Instant at = step_ == Step::kNone && renews_ ? next_round_at_ : now_ + settings_.lease;
    if (ineligible_until_ > now_) at = std::min(at, ineligible_until_);  // state() changes then
    return own_term_ ? std::min(at, own_term_->until) : at;
}

std::vector<Request> KeyElection::take_requests() {
    return std::exchange(requests_, {});
}

std::optional<Leader> KeyElection::leader(Instant now) const {
    if (auto own = own_term(now)) return own;
    return other_leader_;
}

// ---- a round ----

// Returns whether a response belongs to the round in progress. If this process's term has expired, this
// function first ends the term and the round, and therefore returns false.
bool KeyElection::expects(std::uint64_t round, Instant now) {
    now_ = now;
    if (own_term_ && now >= own_term_->until) end_own_term(/*released=*/false);
    return round == round_ && step_ != Step::kNone;
}

void KeyElection::send_request(Kind kind) {
    Request request{.kind = kind, .round = round_, .lease = lease_, .timeout = timeout_of(kind)};
    switch (kind) {
        case Kind::kRead:
            step_ = Step::kReading;
            break;
        case Kind::kGrant:
        case Kind::kRenew:
            step_ = kind == Kind::kGrant ? Step::kGranting : Step::kRenewing;
            lease_sent_at_ = now_;
            break;
        case Kind::kTake:
            step_ = Step::kTaking;
            taken_with_ = lease_;
            request.leader = {
                .name = settings_.self, .host = settings_.host, .port = settings_.port, .token = token_};
            request.token_revision = token_revision_;
            break;
        case Kind::kRevoke:
            break;
    }
    requests_.push_back(std::move(request));
}

// A renewal times out early enough to allow a second attempt. Writes get a longer timeout, because they wait
// for the control plane's disks.
Duration KeyElection::timeout_of(Kind kind) const {
    const bool writes = kind != Kind::kRead && kind != Kind::kRenew;
    return writes ? settings_.lease : settings_.lease / 3;
}

void KeyElection::on_leased(std::uint64_t round, bool held, Instant now) {
    if (!expects(round, now)) return;
    if (!held) {
        drop_lease();
        if (own_term_) {
            end_own_term(/*released=*/false);
        } else {
            end_round(0ms, kCampaignJitter);
        }
        return;
    }

    send_request(step_ == Step::kGranting ? Kind::kTake : Kind::kRead);
}

void KeyElection::on_keys(std::uint64_t round, const Keys& keys, Instant now, WallTime wall) {
    if (!expects(round, now)) return;
    informed_ = true;

    // The key `leader` may still be attached to a lease that this process has given up.
    const bool abandoned = keys.leader && keys.lease != lease_ && is_own(keys.lease);
    // Reset the backoff only once the group has a leader. A successful read is not enough, because the
    // control plane may serve reads but refuse writes.
    if (keys.leader && !abandoned) failures_ = 0;
    tokens_.observe(keys.token);
    if (keys.leader) tokens_.observe(keys.leader->token);

    const bool own = keys.leader && lease_ != 0 && keys.lease == lease_;
    if (own && (own_term_ || may_lead())) {
        win(keys.leader->token);
        return;
    }
    if (changed_ && !own_term_) {
        // The watch has reported a change that this read may have missed.
        end_round(0ms, 0ms);
        return;
    }

    record_leader(keys.leader, is_own(keys.lease));
    if (own_term_) {
        end_own_term(/*released=*/false);
        return;
    }
    if (abandoned) {
        revoke(keys.lease);
        back_off();
        return;
    }
    campaign_if_vacant(keys, wall);
}

void KeyElection::campaign_if_vacant(const Keys& keys, WallTime wall) {
    if (keys.leader || !may_lead() || !may_campaign_) {
        drop_lease();
        // Schedule the next read as a fallback. The watch normally starts a round sooner, when
        // the keys change.
        const bool ineligible = !keys.leader && ineligible_until_ > now_;
        const Duration wait = ineligible ? ineligible_until_ - now_ : settings_.poll;
        end_round(wait, wait);
        return;
    }
    if (const Instant at = *vacant_since_ + takeover_delay_; now_ < at) {
        drop_lease();
        const Duration wait = std::min(at - now_, settings_.poll);
        end_round(wait, wait);
        return;
    }

    token_ = tokens_.next(token_at(wall));
    token_revision_ = keys.token_revision;
    write_keys();
}

// Records what the key `leader` says. `own` is true if this process wrote the key.
void KeyElection::record_leader(const std::optional<Leader>& leader, bool own) {
    if (leader) {
        vacant_since_.reset();
    } else if (!vacant_since_) {
        vacant_since_ = now_;
    }

    if (!leader || own) {
        other_leader_.reset();
        return;
    }
    const Instant since =
        other_leader_ && other_leader_->token == leader->token ? other_leader_->since : now_;
    other_leader_ = leader;
    other_leader_->since = since;
    other_leader_->until = Instant::max();
}

void KeyElection::write_keys() {
    if (lease_ != 0) {
        send_request(Kind::kTake);
        return;
    }
    // Choose a random positive id. The lowest bit is set because the id 0 would ask the control
    // plane to choose.
    lease_ = static_cast<LeaseId>(random_.next() >> 1) | 1;
    send_request(Kind::kGrant);
}

void KeyElection::on_taken(std::uint64_t round, bool written, Instant now) {
    if (!expects(round, now)) return;
    if (!written) {
        end_round(0ms, kCampaignJitter);
        return;
    }
    // If the writes were so slow that a renewal is already due, renew before taking the leadership. Otherwise
    // the term could end right after it began.
    if (now >= lease_sent_at_ + settings_.lease / 3) {
        end_round(0ms, 0ms);
        return;
    }
    win(token_);
}

void KeyElection::win(Token token) {
    const Instant until = lease_sent_at_ + settings_.lease - drift(settings_.lease);
    if (!own_term_) {
        own_term_ = Leader{.name = settings_.self,
                           .host = settings_.host,
                           .port = settings_.port,
                           .token = token,
                           .since = now_};
    }
    own_term_->until = until;

    other_leader_.reset();
    vacant_since_.reset();
    failures_ = 0;
    step_ = Step::kNone;
    next_round_at_ = lease_sent_at_ + settings_.lease / 3;
}

void KeyElection::on_failed(std::uint64_t round, Instant now) {
    if (!expects(round, now)) return;
    // If the failed request was the write of the key `leader` (kTake), it may still have taken effect. Keep
    // the lease in that case, and let the next round read the key. After any other failure, a candidate gives
    // up its lease. Otherwise its renewals might keep succeeding while their responses are lost, and the
    // candidate would hold the key `leader` without ever acting as the leader.
    if (!own_term_ && step_ != Step::kTaking) drop_lease();
    back_off();
}

void KeyElection::back_off() {
    const Duration delay = std::min<Duration>(50ms * (1 << failures_), settings_.lease / 10);
    end_round(delay / 5, delay);
    failures_ = std::min(failures_ + 1, kFailuresMax);
}

void KeyElection::on_refused(std::uint64_t round, Instant now) {
    if (expects(round, now) && !own_term_) drop_lease();
    on_failed(round, now);
}

void KeyElection::set_takeover_delay(Duration takeover_delay, Instant now) {
    now_ = now;
    const bool sooner = takeover_delay < takeover_delay_;
    takeover_delay_ = takeover_delay;
    if (sooner && vacant_since_ && !own_term_ && step_ == Step::kNone) next_round_at_ = now;
}

void KeyElection::on_watch_event(const std::optional<Leader>& leader, LeaseId lease, Instant now) {
    now_ = now;
    // Remember the token now, because the control plane may lose its data before the next read.
    if (leader) tokens_.observe(leader->token);
    if (own_term_) {
        // If the event contradicts this process's leadership, either the event is stale or someone has
        // deleted the key. Start a round immediately to find out which.
        if (!leader || lease != lease_) next_round_at_ = now;
        return;
    }

    informed_ = true;
    const bool own = leader && is_own(lease);
    record_leader(leader, own);
    if (step_ != Step::kNone) {
        // The round's read may be older than this event.
        changed_ = true;
        return;
    }

    if (leader && !own) {
        drop_lease();
        schedule_round(settings_.poll, settings_.poll);
    } else {
        const Duration wait = own ? Duration(0) : std::min(takeover_delay_, settings_.poll);
        schedule_round(wait, wait + kCampaignJitter);
    }
}

void KeyElection::end_round(Duration delay_min, Duration delay_max) {
    step_ = Step::kNone;
    if (changed_) {
        schedule_round(0ms, kCampaignJitter);
        return;
    }
    schedule_round(delay_min, delay_max);
}

void KeyElection::drop_lease() {
    if (lease_ != 0) revoke(std::exchange(lease_, 0));
}

void KeyElection::revoke(LeaseId lease) {
    requests_.push_back({.kind = Kind::kRevoke, .lease = lease, .timeout = timeout_of(Kind::kRevoke)});
}

// Returns true for this process's current lease, and for an earlier lease of its own that the `leader` key
// may still be attached to.
bool KeyElection::is_own(LeaseId lease) const {
    return lease != 0 && (lease == lease_ || lease == taken_with_);
}

// ---- Candidacy's hooks ----

void KeyElection::abort_round() {
    step_ = Step::kNone;
    if (!own_term_) drop_lease();
}

void KeyElection::own_term_ended(bool) {
    step_ = Step::kNone;
    drop_lease();
}

}  // namespace outrider::leadership
