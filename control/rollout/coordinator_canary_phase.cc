// The coordinator counts the sidecars' votes, and selects and monitors the canaries.
#include <algorithm>
#include <cmath>
#include <tuple>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/units.h"
#include "control/rollout/coordinator.h"

namespace outrider::rollout {
namespace {

// A sidecar counts as busy if it gets at least 1/kBusyFactor as many requests as the busiest sidecar.
constexpr std::uint64_t kBusyFactor = 3;

}  // namespace

// Returns whether all sidecars have voted yes. Sidecars come and go, so the votes are counted again after
// every read until the commit.
bool Coordinator::count_votes() {
    Remarks reasons;
    accepting_.clear();
    for (const auto& [name, sidecar] : view_.sidecars) {
        if (listed(plan_.without, name)) continue;
        const bool voted = has_voted(sidecar, next_.id);
        if (voted || sidecar.report->draining) {
            awaited_.erase(name);
        } else {
            awaited_.try_emplace(name, now_);
        }
        if (!voted) continue;
        for (const std::string& reason : sidecar.report->why)
            reasons[reason].push_back(name);
        if (sidecar.report->why.empty() && !sidecar.report->draining) accepting_.push_back(name);
    }

    const char* const step = next_.canaries.empty() ? "refused" : kUndoneStep;
    if (!reasons.empty()) {
        const Lines lines = remark_lines(reasons);
        for (std::size_t i = 1; i < lines.size(); ++i)
            say("check", lines[i]);
        stop(step, lines.front());
        return false;
    }

    // Keep waiting for a sidecar that vanished without voting, because checking the version may have crashed
    // it.
    std::vector<std::string> silent;
    for (const auto& [name, since] : awaited_) {
        if (now_ - since >= kSilence) silent.push_back(name);
    }
    if (!silent.empty()) {
        stop(step, fmt::format("{}: no response for 10 s; `--without {}` continues anyway",
                               some_names(silent), fmt::join(silent, ",")));
    }
    return awaited_.empty();
}

void Coordinator::end_check() {
    const std::size_t count = accepting_.size();
    if (count == 0) {
        stop("refused", "no sidecar is left to check the version");
        return;
    }
    if (!plan_.objection.empty()) {
        stop("refused", plan_.objection);
        return;
    }

    const auto all = std::count_if(view_.sidecars.begin(), view_.sidecars.end(),
                                   [](const auto& sidecar) { return !sidecar.second.report->draining; });
    const std::string what = plan_.dry_run ? "the file" : fmt::format("version {}", next_.id.number);
    say("check", fmt::format("{} of {} sidecars accept {}", count, all, what), /*timed=*/true);
    Remarks warnings;
    for (const std::string& name : accepting_) {
        for (const std::string& warning : view_.sidecars[name].report->warnings)
            warnings[warning].push_back(name);
    }
    for (std::string& line : remark_lines(warnings))
        say("warning", std::move(line));
    if (public_key_.empty() && !view_.current->signature.empty())
        say("warning",
            "without --signing-key, a new sidecar with control.rollout_keys will respond with 503");

    if (plan_.dry_run) {
        stop("done", "this was a dry run: nothing has changed", Outcome::kDone);
        return;
    }
    if (plan_.canary_phase && count == 1)
        say("try",
            "skipped: only one sidecar takes part, and a canary phase needs a second one to compare with");
    if (!plan_.canary_phase || count == 1) {
        enter(Stage::kCommit);
        return;
    }

    const auto share = static_cast<std::size_t>(std::lround(plan_.canary_share * static_cast<double>(count)));
    canaries_wanted_ = std::clamp<std::size_t>(plan_.canary_count != 0 ? plan_.canary_count : share, 1,
                                               std::min(kCanariesMax, count - 1));
    enter(Stage::kTry);
    add_leaders();
    // If the only canaries are leaders with few requests, the canary phase would stall, so add a busy
    // sidecar.
    if (!canaries_.empty() && !has_busy_canary())
        canaries_wanted_ = std::max(canaries_wanted_, std::min(canaries_.size() + 1, kCanariesMax));
}

bool Coordinator::has_busy_canary() const {
    std::uint64_t busiest = 0;
    std::uint64_t busiest_canary = 0;
    for (const std::string& name : accepting_) {
        const std::uint64_t rate = view_.sidecars.at(name).report->requests_per_minute;
        busiest = std::max(busiest, rate);
        if (canaries_.contains(name)) busiest_canary = std::max(busiest_canary, rate);
    }
    return kBusyFactor * busiest_canary >= busiest;
}

// Returns the sidecars that have not been canaries yet, best candidate first, with ties in random order. A
// good canary gets enough requests and is ready. It also has no alerts, which could mask an alert that the
// new version causes.
std::vector<std::string> Coordinator::rank_candidates() {
    std::vector<std::string> names;
    std::uint64_t busiest = 0;
    for (const std::string& name : accepting_) {
        if (drawn_.contains(name)) continue;
        names.push_back(name);
        std::swap(names.back(), names[random_.below(names.size())]);
        busiest = std::max(busiest, view_.sidecars[name].report->requests_per_minute);
    }

    // Compare with the busiest sidecar. Merely having requests is not enough, because a load balancer's
    // health checks reach every sidecar.
    const auto is_busy = [&](const std::string& name) {
        return kBusyFactor * view_.sidecars[name].report->requests_per_minute >=
               std::max<std::uint64_t>(busiest, 1);
    };
    std::ranges::stable_sort(names, {}, [&](const std::string& name) {
        const View::Sidecar& sidecar = view_.sidecars[name];
        return std::tuple(!is_busy(name), sidecar.report->requests_per_minute == 0,
                          !sidecar.registration->ready, !sidecar.report->health.alerts.empty());
    });

    // If several sidecars are busy, keep one of them out of the canaries for comparison, even if an idle
    // sidecar has to take its place.
    const auto busy = std::ranges::count_if(names, is_busy);
    const auto free = static_cast<std::ptrdiff_t>(canaries_wanted_) - std::ssize(canaries_);
    if (busy >= 2 && busy <= free && free < std::ssize(names))
        std::swap(names.begin()[busy - 1], names.begin()[free]);
    return names;
}

void Coordinator::add_canary(const std::string& name) {
    canaries_[name] = {.process = view_.sidecars[name].registration->process, .reported_at = now_};
    drawn_.insert(name);
    std::erase(next_.others, name);
}

// Adds canaries until their number reaches canaries_wanted_. This is needed at the start, and whenever a
// canary has drained. There may already be more canaries than wanted, because add_leaders() ignores that
// number.
void Coordinator::draw_canaries() {
    const std::vector<std::string> names = rank_candidates();
    const std::size_t others_before = next_.others.size();
    std::erase_if(next_.others, [&](const std::string& name) { return !listed(names, name); });
    const bool all_named =
        std::ranges::equal(canaries_, next_.canaries, {}, [](const auto& canary) { return canary.first; });
    const bool others_stay = others_before != 0 && next_.others.size() == others_before;
    if (all_named && canaries_.size() >= canaries_wanted_ && others_stay) return;

    for (const std::string& name : names) {
        // Keep the last sidecar for comparison, unless the canary phase would then have no canary, or no busy
        // one.
        if (canaries_.size() < canaries_wanted_ &&
            (canaries_.empty() || name != names.back() || !has_busy_canary())) {
            add_canary(name);
        } else if (next_.others.size() < kCanariesMax && !listed(next_.others, name)) {
            next_.others.push_back(name);
        }
    }

    std::vector<std::string> chosen;
    for (const auto& [name, canary] : canaries_)
        chosen.push_back(name);
    if (chosen.empty()) {
        stop(kUndoneStep, "all canaries have drained, and no other sidecar is left");
        return;
    }
    if (chosen == next_.canaries) return;

    next_.canaries = chosen;
    const std::string time = now_ == stage_began_ ? to_string(plan_.watch) : "the rest of the canary phase";
    say("try", fmt::format("{}: version {} for {}", some_names(chosen), next_.id.number, time));
}

// Stops the rollout and returns false if a canary has vanished, restarted, rolled back or stopped reporting.
bool Coordinator::watch_canaries() {
    std::erase_if(canaries_, [this](const auto& canary) {
        const auto it = view_.sidecars.find(canary.first);
        return it != view_.sidecars.end() && it->second.report->draining &&
               it->second.report->process == canary.second.process;
    });

    for (auto& [name, canary] : canaries_) {
        const auto it = view_.sidecars.find(name);
        const char* problem = nullptr;
        if (it == view_.sidecars.end()) {
            problem = "vanished: it crashed, or lost its connection to the control plane";
        } else if (it->second.registration->process != canary.process) {
            problem = "crashed or was restarted";
        } else if (const Report& report = it->second.report.value; report.serves == next_.id.number) {
            canary.served = true;
            if (canary.millis != report.counts.millis) canary.reported_at = now_;
            canary.millis = report.counts.millis;
        } else if (canary.served) {
            problem = "rolled back after losing its connection to the control plane";
        }
        if (problem == nullptr && now_ - canary.reported_at >= kReportEvery + kSilence)
            problem = "stopped reporting";
        if (problem == nullptr) continue;
        stop(kUndoneStep, fmt::format("the canary {} {}", name, problem));
        return false;
    }
    return true;
}

void Coordinator::warn_of_untried_routes(const std::map<std::string, Counts>& reports) {
    std::optional<std::map<RouteId, std::string>> untried;
    for (const auto& report : reports) {
        const Counts& counts = report.second;
        const bool lists_routes = counts.layout != 0;
        if (!counts.canary || !lists_routes) continue;
        if (!untried) untried = counts.untried;
        std::erase_if(*untried, [&](const auto& route) { return !counts.untried.contains(route.first); });
    }
    if (!untried || untried->empty()) return;

    std::set<std::string> names;
    for (const auto& [id, name] : *untried)
        names.insert(name);
    say("warning",
        fmt::format(
            "these changed routes received no requests in the canary phase, so check them yourself: {}",
            fmt::join(names, ", ")));
}

// Advances the canary phase. `agreed` says whether all sidecars that are registered now have voted yes.
void Coordinator::try_version(bool agreed) {
    if (!watch_canaries()) return;
    if (agreed) draw_canaries();
    if (stage_ != Stage::kTry) return;

    std::map<std::string, Counts> reports;
    for (const auto& [name, sidecar] : view_.sidecars) {
        const bool is_canary = canaries_.contains(name);
        if (!is_canary && !listed(next_.others, name)) continue;
        const Counts& counts = sidecar.report->counts;
        reports[name] = counts.version == next_.id.number && counts.canary == is_canary ? counts : Counts{};
    }

    CanaryAnalysis::CanaryResult canary_result = analysis_.evaluate(now_, reports);
    // The keys of a killed canary remain until its lease expires. To prove that it is alive, each canary must
    // report again near the end of the canary phase.
    const auto is_over = [&](Duration time) {
        const Instant end = stage_began_ + time;
        return now_ >= end && !analysis_.round_open() &&
               std::ranges::all_of(canaries_, [&](const auto& canary) {
                   return canary.second.millis != 0 && canary.second.reported_at >= end - 2s;
               });
    };
    const bool overdue = is_over(CanaryAnalysis::kOverdueFactor * plan_.watch);
    if (overdue) canary_result = analysis_.conclude();
    const bool looks_harmless =
        canary_result == CanaryAnalysis::CanaryResult::kGood ||
        (canary_result == CanaryAnalysis::CanaryResult::kTooFew && !analysis_.suspects_a_route());
    const std::string summary = some_names(next_.canaries) + ": " + analysis_.summary();

    if (canary_result == CanaryAnalysis::CanaryResult::kBad) {
        say("try", summary, /*timed=*/true);
        stop(kUndoneStep, analysis_.reason());
    } else if (view_.next->canaries != next_.canaries || view_.next->others != next_.others) {
        if (!agreed) return;
        write_ = if_votes_hold();
        write_->success = {put_next(next_)};
    } else if (!is_over(plan_.watch)) {
        return;
    } else if (looks_harmless && add_leaders()) {
        // A leader has just become a canary. Restart the canary phase, so that it is tested for
        // the full duration.
        enter(Stage::kTry);
        draw_canaries();
    } else if (canary_result == CanaryAnalysis::CanaryResult::kGood) {
        if (!leaders_have_tried(overdue)) return;
        say("try", summary, /*timed=*/true);
        warn_of_untried_routes(reports);
        enter(Stage::kCommit);
    } else if (said_waiting_.insert(canary_result).second) {
        say("try",
            canary_result == CanaryAnalysis::CanaryResult::kSuspect
                ? "the canaries look worse than the others; waiting for more reports"
                : fmt::format("the canaries had fewer than 50 requests; waiting for more, up to {} in total",
                              to_string(CanaryAnalysis::kOverdueFactor * plan_.watch)));
    }
}

}  // namespace outrider::rollout
