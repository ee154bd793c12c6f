#include "control/leadership/candidacy.h"

#include <algorithm>

namespace outrider::leadership {
namespace {

using namespace std::chrono_literals;

constexpr Duration kAsideAfterTransfer = 1s;

}  // namespace

void Candidacy::set_healthy(bool healthy, Instant now, HandOver kind) {
    now_ = now;
    // A leader also processes a repeated unhealthy report, because it may make the handover urgent.
    if (healthy == healthy_ && (healthy || !lead_)) return;
    healthy_ = healthy;
    if (!healthy) {
        step_down(kind);
        return;
    }
    if (!lead_) schedule_round(0ms, kCampaignJitter);
}

void Candidacy::set_eligible(bool eligible, Instant now) {
    now_ = now;
    if (eligible == eligible_) return;
    eligible_ = eligible;
    // Keep the current round if a leader is known. Otherwise two candidates that hear each other's proposals
    // would both abort their rounds.
    if (lead_ || (!eligible && leader(now))) return;
    if (!eligible) abort_round();
    schedule_round(0ms, kCampaignJitter);
}

void Candidacy::drain(Instant now) {
    now_ = now;
    draining_ = true;
    step_down(HandOver::kPlanned);
}

bool Candidacy::transfer(Instant now, HandOver kind) {
    now_ = now;
    if (!lead(now)) return false;
    transferring_ = true;
    step_down(kind);
    return true;
}

bool Candidacy::cancel_transfer() {
    if (!transferring_ || hand_over_ != HandOver::kPlanned || !willing() || !renews_) return false;
    hand_over_.reset();
    transferring_ = false;
    return true;
}

void Candidacy::invite(Instant now) {
    now_ = now;
    if (lead_ || now >= aside_until_) return;
    aside_until_ = now;
    schedule_round(0ms, kCampaignJitter);
}

void Candidacy::outdated(Token token, Instant now) {
    now_ = now;
    tokens_.observe(std::min(token, kReportedTokenMax));
    if (lead_ && token > lead_->token) step_down(HandOver::kUrgent);
}

// A leader begins a handover, and any other member stops its campaign.
void Candidacy::step_down(HandOver kind) {
    if (lead_) {
        hand_over_ = std::max(hand_over_.value_or(kind), kind);
    } else {
        abort_round();
    }
}

void Candidacy::on_quiesced(Instant now) {
    now_ = now;
    if (!hand_over_) return;
    if (transferring_) aside_until_ = now + kAsideAfterTransfer;
    end_lead(/*released=*/true);
}

void Candidacy::on_stuck(Instant now) {
    now_ = now;
    // The report only matters during a handover. At any other time it is stale, and renewals continue.
    renews_ = !hand_over_;
    if (!renews_) abort_round();
}

State Candidacy::state() const {
    if (lead_) return hand_over_ ? State::kReleasing : State::kLeading;
    return may_lead() ? State::kFollowing : State::kAside;
}

std::optional<Leader> Candidacy::lead(Instant now) const {
    return lead_ && now < lead_->until ? lead_ : std::nullopt;
}

void Candidacy::end_lead(bool released) {
    lead_.reset();
    hand_over_.reset();
    transferring_ = false;
    renews_ = true;
    lead_ended(released);
    schedule_round(0ms, kCampaignJitter);
}

void Candidacy::schedule_round(Duration delay_min, Duration delay_max) {
    next_round_at_ = now_ + uniform(delay_min, delay_max, random_);
}

}  // namespace outrider::leadership
