#include "control/leadership/lease_election.h"

#include <algorithm>
#include <utility>

#include "control/leadership/bugs.h"

namespace outrider::leadership {
namespace {

using namespace std::chrono_literals;

constexpr int kLeaseBackOffsMax = 6;
// Each request opens a TLS connection, which a busy machine does not finish in a third of a short lease.
constexpr Duration kLeaseTimeoutMin = 1s;
constexpr const char* kSuccessorWanted = "wanted";

}  // namespace

LeaseElection::LeaseElection(Settings settings, std::uint64_t seed, Instant now)
    : Candidacy(0, seed, now),
      settings_(std::move(settings)),
      identity_(holder_identity(settings_.self, bug(Bug::kHolderIsName) ? 0 : random_.next())) {}

void LeaseElection::advance_to(Instant now) {
    now_ = now;
    if (lead_ && now >= lead_->until) end_lead(false);
}

void LeaseElection::on_time(Instant now, WallTime wall) {
    advance_to(now);
    if (step_ != Step::kNone || now < try_at_ || !renews_) return;
    step_ = next_step();
    sent_at_ = now;
    sent_expires_at_ = expires_at_;
    event_versions_.clear();
    // A renewal that times out leaves time for a second one.
    request_ = LeaseRequest{.timeout = std::max(settings_.lease / 3, kLeaseTimeoutMin)};
    if (step_ != Step::kRead) request_->write = record_for(step_, wall);
}

Instant LeaseElection::wake_at() const {
    Instant at = step_ == Step::kNone && renews_ ? try_at_ : now_ + settings_.lease;
    if (aside_until_ > now_) at = std::min(at, aside_until_);  // state() changes then
    return lead_ ? std::min(at, lead_->until) : at;
}

std::optional<LeaseRequest> LeaseElection::take_request() {
    return std::exchange(request_, std::nullopt);
}

std::optional<Leader> LeaseElection::leader(Instant now) const {
    if (auto own = lead(now)) return own;
    return heard_;
}

void LeaseElection::seek_successor(bool seeks, Instant now) {
    if (std::exchange(seeks_, seeks) != seeks && lead_) try_at_ = now;
}

bool LeaseElection::has_successor() const {
    return seeks_ && lead_ && !node_of_holder(record_.successor).empty();
}

// ---- what to send ----

// A copy of an older Lease has another uid or a lower token, and proves nothing about who leads now.
bool LeaseElection::is_own() const {
    if (bug(Bug::kHolderIsName) || bug(Bug::kOwnsCopy)) return record_.holder == identity_;
    return record_.holder == identity_ && record_.uid == claimed_uid_ && record_.token >= recorded_token_;
}

bool LeaseElection::is_free() const {
    if (bug(Bug::kTakesNewLease) && record_.holder.empty()) return true;
    return expired_ || (record_.released && record_.token >= recorded_token_);
}

LeaseElection::Step LeaseElection::next_step() const {
    if (must_read_) return Step::kRead;
    if (record_.uid.empty()) return Step::kCreate;
    if (lead_) return Step::kRenew;
    if ((is_own() || is_free()) && may_lead() && eligible_) return Step::kTake;
    if (is_own() && !bug(Bug::kNeverReleases)) return Step::kRelease;
    const bool asked = heard_ && !record_.holder.empty() && record_.successor == kSuccessorWanted;
    return asked && willing() && eligible_ ? Step::kVolunteer : Step::kRead;
}

LeaseRecord LeaseElection::record_for(Step step, WallTime wall) {
    LeaseRecord out{.uid = record_.uid, .version = record_.version, .object = record_.object};
    out.lease = std::chrono::ceil<std::chrono::seconds>(settings_.lease);
    out.token = record_.token;
    if (!settings_.new_secret.empty()) out.secret = secret_.empty() ? settings_.new_secret : secret_;
    // A write that changes nothing keeps the version, so the others would not see it.
    const std::int64_t step_micros = bug(Bug::kRenewsUnchanged) ? 0 : 1;
    written_at_.unix_micros = std::max(wall.unix_micros, written_at_.unix_micros + step_micros);
    out.renewed = written_at_;
    if (step == Step::kVolunteer) {
        if (!bug(Bug::kVolunteerShortensLease)) out.lease = holder_lease_;
        out.holder = record_.holder;
        out.host = record_.host;
        out.port = record_.port;
        out.secret = record_.secret;
        out.successor = identity_;
    } else if (step == Step::kCreate) {
        out.token = recorded_token_;
        out.lease = std::max(out.lease, holder_lease_);
    } else if (step == Step::kRelease) {
        out.released = true;
    } else {
        out.holder = identity_;
        out.host = settings_.host;
        out.port = settings_.port;
        out.token = lead_ ? lead_->token : tokens_.next(bug(Bug::kTokenWithoutClock) ? 0 : token_at(wall));
        if (lead_ && seeks_) out.successor = has_successor() ? record_.successor : kSuccessorWanted;
        claimed_uid_ = record_.uid;
        claim_in_doubt_ = true;
    }
    return out;
}

// ---- what comes back ----

void LeaseElection::on_response(const LeaseRecord& record, Instant now) {
    advance_to(now);
    const Step step = std::exchange(step_, Step::kNone);
    // Versions have no order, so only another read tells whether the event or the response is newer.
    must_read_ = event_versions_.size() > event_versions_.count(record.version);
    if (step != Step::kRead) {
        failures_ = 0;
        observe(record);
        if (step == Step::kTake || step == Step::kRenew) on_claimed(step);
        // This write was the only change, so a dead holder gains no time from it.
        if (step == Step::kVolunteer) expires_at_ = sent_expires_at_;
    } else if (!must_read_) {
        on_read(record);
    }
    if (must_read_) return try_after(0ms, 0ms);
    claim_in_doubt_ = false;
    // The API server may serve reads and refuse writes, so a read alone does not end the back-off.
    if (next_step() == Step::kRead) failures_ = 0;
    plan_next_step();
}

void LeaseElection::on_read(const LeaseRecord& record) {
    observe(record);
    expired_ = now_ >= expires_at_;
    if (expired_) heard_.reset();
    // Only a person, or a clock that stood still, lets another holder in before this lease has ended.
    const bool other_holder = !record.holder.empty() && record.holder != identity_;
    if (lead_ && (other_holder || record.token > lead_->token)) end_lead(false);
}

void LeaseElection::on_claimed(Step step) {
    const Instant from = bug(Bug::kLeaseCountsFromResponse) ? now_ : sent_at_;
    const Instant until =
        from + settings_.lease - (bug(Bug::kLeaseTrustedWhole) ? Duration{} : drift(settings_.lease));
    if (record_.holder != identity_ || now_ >= until) return;
    if (!lead_) {
        if ((step == Step::kRenew && !bug(Bug::kRenewalRevivesLead)) || !may_lead()) return;
        lead_ = Leader{settings_.self, settings_.host, settings_.port, record_.token, now_, until};
    }
    lead_->until = until;
    renewed_version_ = record_.version;
    renew_at_ = sent_at_ + settings_.lease / 3;
}

void LeaseElection::on_failed(Instant now) {
    advance_to(now);
    step_ = Step::kNone;
    must_read_ = !bug(Bug::kWritesWithoutRead) || !informed_;
    const Duration delay = std::min<Duration>(50ms * (1 << failures_), settings_.lease / 10);
    failures_ = std::min(failures_ + 1, kLeaseBackOffsMax);
    try_after(delay / 5, delay);
}

void LeaseElection::on_watch_event(const LeaseRecord& record, Instant now) {
    advance_to(now);
    if (step_ != Step::kNone && event_versions_.size() < 2) event_versions_.insert(record.version);
    if (record.version == record_.version) return;
    // An old event must not end a lead, or bring a former leader back.
    const bool old = record.token < recorded_token_ || (record_.released && record.token == recorded_token_);
    if (lead_ || (old && !record.uid.empty())) {
        must_read_ = true;
        return try_after(0ms, kTryWithin);
    }
    observe(record);
    plan_next_step();
}

// A request in flight, or one that follows a failure, is soon enough.
void LeaseElection::refresh(Instant now) {
    if (step_ != Step::kNone || must_read_) return;
    must_read_ = true;
    try_at_ = now;
}

void LeaseElection::observe(const LeaseRecord& record) {
    if (record.uid == record_.uid && record.version == record_.version) return;
    const bool held = !record.holder.empty();
    if (held) holder_lease_ = record.lease != 0s ? record.lease : settings_.lease;
    Duration wait = held ? holder_lease_ : std::max({settings_.lease, holder_lease_, record.lease});
    if (bug(Bug::kWaitsOwnLease)) wait = settings_.lease;
    if (!bug(Bug::kIgnoresRenewals) || record.holder != record_.holder) expires_at_ = now_ + wait;
    expired_ = false;
    record_ = record;
    informed_ = informed_ || !record.uid.empty();
    recorded_token_ = std::max(recorded_token_, record.token);
    if (!bug(Bug::kTokenIsClock)) tokens_.observe(record.token);
    // A process that has just started may have created the Lease again. The leader then restores its secret.
    if (!record.secret.empty() && (held || secret_.empty())) secret_ = record.secret;

    // The former holder of a deleted or emptied Lease still leads.
    if (!held && !record.released) return;
    const std::string node = node_of_holder(record.holder);
    if (node.empty() || record.holder == identity_) return heard_.reset();
    const Instant since = heard_ && heard_->token == record.token ? heard_->since : now_;
    heard_ = Leader{node, record.host, record.port, record.token, since, Instant::max()};
}

void LeaseElection::plan_next_step() {
    if (lead_) {
        // After a write by anything else, a renewal at once restores the fields that the others rely on.
        const bool current = record_.version == renewed_version_ && seeks_ == !record_.successor.empty();
        try_at_ = current && !must_read_ ? renew_at_ : now_;
    } else if (must_read_ || next_step() != Step::kRead) {
        try_after(0ms, is_own() ? 0ms : kTryWithin);
    } else {
        // While the watch reports each renewal, this read never happens.
        try_at_ = now_ + settings_.lease / 2;
        if (!expired_) try_at_ = std::min(try_at_, expires_at_);
        if (aside_until_ > now_) try_at_ = std::min(try_at_, aside_until_);
    }
}

// ---- Candidacy's hooks ----

// next_step() finds that the Lease names a process that does not lead. A renewal in flight ends first, so
// that the release has its version.
void LeaseElection::lead_ended(bool) {}

}  // namespace outrider::leadership
