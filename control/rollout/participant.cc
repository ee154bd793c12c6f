#include "control/rollout/participant.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "control/rollout/bugs.h"

namespace outrider::rollout {
namespace {

constexpr std::size_t kCrashesKept = 8;
constexpr Duration kFetchAgain = 1s;

std::string crash_text(const VersionId& id) {
    return fmt::format(
        "this sidecar crashed or was killed within a minute after it began to serve version {}", id.number);
}

}  // namespace

Participant::Participant(Settings settings, Saved found, Instant now)
    : settings_(std::move(settings)),
      presence_(settings_.keys, settings_.name, settings_.process),
      saved_(found),
      disk_(std::move(found)),
      start_by_(now + kStartTimeout) {
    const VersionId culprit = std::exchange(saved_.trying, {});
    if (culprit.number == 0) return;
    if (!crashed(culprit)) saved_.crashed.push_back(culprit);
    if (saved_.crashed.size() > kCrashesKept) saved_.crashed.erase(saved_.crashed.begin());
    if (saved_.served.id == culprit) saved_.served = std::exchange(saved_.before, {});
    vote_.version.id = culprit;
    vote_.refuse(crash_text(culprit));
}

std::optional<Participant::Effect> Participant::poll(Instant now, const Condition& condition) {
    draining_ = condition.draining || leaving_;
    if (!leaving_) {
        list_candidates(now);
        overdue_ |= now >= start_by_;
        for (auto& [id, candidate] : candidates_) {
            if (auto effect = examine(now, candidate)) return effect;
        }
        if (auto serve = follow(now)) return std::move(*serve);
        vote();
        if (!saving_ && saved_ != disk_) return Save{saving_.emplace(saved_)};
    }
    const Next& trial = presence_.view().next.value;
    const bool reporter = canary() || listed(trial.others, settings_.name);
    meter_.observe(now, condition.totals, reporter ? trial.id.number : 0, canary());
    auto txn =
        presence_.poll(now, {settings_.process, condition.address, condition.ready && !draining_}, report());
    if (txn) return SendTxn{std::move(*txn)};
    return std::nullopt;
}

Instant Participant::wake_at(Instant now) const {
    Instant first = Instant::max();
    const auto consider = [&](Instant at) {
        if (at > now) first = std::min(first, at);
    };
    for (const Instant at :
         {presence_.wake_at(), meter_.due(), start_by_, proven_at_, presence_.view_of() + kLease})
        consider(at);
    for (const auto& [id, candidate] : candidates_)
        consider(candidate.fetch_at);
    return first;
}

// ---- checking ---------------------------------------------------------------------------------------------

void Participant::Candidate::refuse(std::string reason) {
    stage = Stage::kChecked;
    why = {std::move(reason)};
}

bool Participant::crashed(const VersionId& id) const {
    return std::find(saved_.crashed.begin(), saved_.crashed.end(), id) != saved_.crashed.end();
}

void Participant::list_candidates(Instant now) {
    const View& view = presence_.view();
    if (presence_.informed() && !std::exchange(informed_, true)) {
        start_by_ = now + kStartTimeout;
        // That trial chose an earlier process with this name.
        if (listed(view.next->canaries, settings_.name)) quit_ = view.next->id;
    }
    std::vector<VersionId> needed;
    if (!started_) needed.push_back(saved_.served.id);
    if (informed_) needed.push_back(view.current->id);
    if (view.next->id.number != 0) needed.push_back(view.next->id);
    std::erase_if(candidates_, [&](const auto& known) {
        return std::find(needed.begin(), needed.end(), known.first) == needed.end();
    });
    for (const VersionId& id : needed) {
        Candidate& candidate = candidates_[id];
        // A disk error or a trial's rules can cause a no, but neither counts against a committed version.
        if (candidate.proposed && id == view.current->id && id != view.next->id && !candidate.good())
            candidate = {};
        candidate.version.id = id;
        candidate.proposed = id.number != 0 && id == view.next->id;
    }
}

std::optional<Participant::Effect> Participant::examine(Instant now, Candidate& candidate) {
    using Stage = Candidate::Stage;
    Version& version = candidate.version;
    if (candidate.stage == Stage::kNew && now >= candidate.fetch_at) {
        version.text = text_of(version.id.sha256);
        if (crashed(version.id)) {
            candidate.refuse(crash_text(version.id));
        } else if (version.id.number == 0) {
            candidate.stage = Stage::kChecked;
        } else if (version.text || version.id.sha256 == sha256_of("")) {
            candidate.stage = Stage::kFetched;
        } else {
            candidate.stage = Stage::kFetching;
            return Fetch{version.id};
        }
    }
    // A vote compares the proposal with what is served, so it waits for the start.
    const bool proposed = candidate.proposed;
    if (candidate.stage != Stage::kFetched || (proposed && !started_ && version != saved_.served))
        return std::nullopt;
    candidate.stage = Stage::kChecking;
    candidate.round = ++round_;
    const Next& proposal = presence_.view().next.value;
    const bool named = proposed && !proposal.file.empty();
    return Check{round_,
                 version,
                 named ? proposal.file : fmt::format("version {}", version.id.number),
                 proposed && proposal.trial && started_,
                 started_,
                 proposed,
                 proposed ? proposal.allow : Lines{}};
}

void Participant::on_text(Instant now, const VersionId& id, std::optional<std::string> text) {
    const auto it = candidates_.find(id);
    if (it == candidates_.end() || it->second.stage != Candidate::Stage::kFetching) return;
    Candidate& candidate = it->second;
    if (!text) {
        candidate.stage = Candidate::Stage::kNew;
        candidate.fetch_at = now + kFetchAgain;
    } else if (text->size() > kTextBytesMax) {
        candidate.refuse(fmt::format("the text of version {} is larger than 512 KiB", id.number));
    } else if (sha256_of(*text) != id.sha256) {
        candidate.refuse(fmt::format("the quorum has no text with the SHA-256 of version {}", id.number));
    } else {
        candidate.stage = Candidate::Stage::kFetched;
        candidate.version.text = std::make_shared<const std::string>(std::move(*text));
    }
}

void Participant::on_checked(std::uint64_t round, Lines why, Lines warnings) {
    for (auto& [id, candidate] : candidates_) {
        if (candidate.round != round) continue;
        candidate.stage = Candidate::Stage::kChecked;
        candidate.why = std::move(why);
        candidate.warnings = std::move(warnings);
        return;
    }
}

void Participant::on_reloaded() {
    candidates_.clear();
    vote_ = {};
}

// Also returns null if `current` is older than this sidecar's version, which happens after a restore.
const Participant::Candidate* Participant::current() const {
    const auto it = candidates_.find(presence_.view().current->id);
    if (!informed_ || it == candidates_.end()) return nullptr;
    return it->first.number < (started_ ? home_ : saved_.served).id.number ? nullptr : &it->second;
}

const Participant::Candidate* Participant::next() const {
    const auto it = candidates_.find(presence_.view().next->id);
    return it == candidates_.end() || it->first.number == 0 ? nullptr : &it->second;
}

void Participant::vote() {
    const Candidate* const proposed = next();
    if (proposed == nullptr) {
        const Candidate* const committed = current();
        if (committed != nullptr && !committed->why.empty()) vote_ = *committed;
        if (committed != nullptr && committed->good() && committed->version == vote_.version && !vote_.good())
            vote_ = {};
        return;
    }
    if (proposed->good()) saved_.accepted = proposed->version;
    const bool durable = (!saving_ && disk_.accepted == proposed->version) || bug(Bug::kYesBeforeSync);
    if (!proposed->why.empty() || (proposed->good() && durable)) vote_ = *proposed;
}

// A disk error turns a yes into a no. It does not keep a sidecar from serving a committed version.
void Participant::on_saved(const std::string& error) {
    const bool for_vote = saving_->accepted != disk_.accepted;
    disk_ = std::move(*saving_);
    saving_.reset();
    if (error.empty() || !for_vote) return;
    if (const auto it = candidates_.find(disk_.accepted.id); it != candidates_.end())
        it->second.refuse(error);
    saved_.accepted = disk_.accepted = {};
}

// ---- serving ----------------------------------------------------------------------------------------------

bool Participant::may_try(Instant now) {
    const Candidate* const proposed = next();
    const bool connected = presence_.registered() && now < presence_.view_of() + kLease;
    const bool may = started_ && proposed != nullptr && proposed->good() && proposed->version.id != quit_ &&
                     listed(presence_.view().next->canaries, settings_.name) &&
                     (connected || bug(Bug::kCanaryWithoutLease));
    if (!may && canary()) quit_ = serving_.id;
    return may;
}

// Returns the committed version to serve, or nothing while startup waits for the quorum.
std::optional<Version> Participant::wanted(Instant now) {
    const Candidate* const committed = current();
    if (committed != nullptr && committed->good()) return committed->version;
    if (started_) return home_;
    if (committed != nullptr && !committed->why.empty() && !crashed(committed->version.id)) {
        unfit_ =
            fmt::format("cannot serve version {}: {}", committed->version.id.number, committed->why.front());
        return Version{};
    }
    const bool waits = !informed_ || (committed != nullptr && committed->why.empty());
    const Candidate& last = candidates_.at(saved_.served.id);
    if ((waits && now < start_by_) || last.stage != Candidate::Stage::kChecked) return std::nullopt;
    return last.good() ? last.version : Version{};
}

std::optional<Participant::Serve> Participant::follow(Instant now) {
    const std::optional<Version> committed = wanted(now);
    if (!committed) return std::nullopt;
    if (started_ && *committed == serving_) settle(serving_);
    const Version target = may_try(now) ? next()->version : *committed;
    const bool arrived = started_ && target == serving_;
    // A SIGKILL that ends a long drain is not the version's fault.
    if (saved_.trying != target.id || (arrived && (now >= proven_at_ || draining_))) saved_.trying = {};
    if (arrived) return std::nullopt;
    if (canary()) return Serve{home_};
    if (!target.text || target == saved_.served) return Serve{target};
    saved_.trying = target.id;
    if ((saving_ || disk_ != saved_) && !bug(Bug::kServesBeforeTrying)) return std::nullopt;
    return Serve{target};
}

void Participant::settle(const Version& version) {
    home_ = version;
    if (version.id.number == 0) return;
    unfit_.clear();
    if (version != saved_.served) saved_.before = std::exchange(saved_.served, version);
}

void Participant::on_served(Instant now, const Version& version, Lines why) {
    const auto it = candidates_.find(version.id);
    if (!why.empty() && version != home_ && it != candidates_.end()) {
        it->second.why = std::move(why);
        return;
    }
    serving_ = version;
    proven_at_ = now + kProbation;
    if (!std::exchange(started_, true)) settle(version);
}

const Saved& Participant::leave() {
    leaving_ = true;
    saved_.trying = {};
    return saved_;
}

// ---- what others see --------------------------------------------------------------------------------------

bool Participant::busy() const {
    const Candidate* const committed = current();
    return !started_ || next() != nullptr ||
           (committed != nullptr && committed->why.empty() && committed->version != serving_);
}

std::string Participant::not_ready() const {
    if (!started_) return "waiting for the service's version from the quorum";
    // A rollout that follows a deploy must find each ready sidecar in the registry.
    if (unfit_.empty() && !presence_.was_registered() && !overdue_) return "waiting for its registration";
    return unfit_;
}

Report Participant::report() const {
    return {settings_.process, settings_.outrider, serving_.id.number, vote_.version.id,
            vote_.why,         vote_.warnings,     draining_,          meter_.counts()};
}

std::shared_ptr<const std::string> Participant::text_of(const std::string& sha256) const {
    for (const Version* const known : {&serving_, &saved_.served, &saved_.before, &saved_.accepted}) {
        if (known->id.sha256 == sha256) return known->text;
    }
    return nullptr;
}

}  // namespace outrider::rollout
