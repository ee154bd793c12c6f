#include "control/rollout/meter.h"

#include <algorithm>

#include <fmt/format.h>

namespace outrider::rollout {
namespace {

constexpr std::size_t kRecentSamples = 10;

}  // namespace

void Meter::observe(Instant now, const Totals& totals, std::uint64_t trial, bool canary) {
    if (recent_.empty() || now - recent_.back().first >= 1s) recent_.emplace_back(now, totals.requests);
    if (recent_.size() > kRecentSamples) recent_.pop_front();
    if (trial != counts_.version || canary != counts_.canary) {
        counts_ = {};
        counts_.version = trial;
        counts_.canary = canary;
        const auto millis = static_cast<std::uint64_t>(millis_of(now - recent_.front().first));
        counts_.usual_per_minute =
            (totals.requests - recent_.front().second) * 60'000 / std::max<std::uint64_t>(millis, 1000);
        base_ = totals;
        began_ = now;
        due_ = trial == 0 ? Instant::max() : now + kFirstReport;
    }
    if (now < due_) return;
    due_ = now + kReportEvery;
    counts_.millis = static_cast<std::uint64_t>(millis_of(now - began_));
    counts_.requests = totals.requests - base_.requests;
    counts_.errors = counts_.rejections = 0;
    auto& failures = counts_.failures;
    failures.clear();
    for (const auto& [name, route] : totals.routes) {
        RouteTotals& base = base_.routes[name];
        counts_.errors += route.failures - base.failures;
        counts_.rejections += route.rejections - base.rejections;
        for (const auto& [cause, total] : route.failure_causes)
            failures[cause] += total - base.failure_causes[cause];
        for (const auto& [cause, total] : route.rejection_causes)
            failures[cause] += total - base.rejection_causes[cause];
    }
    std::erase_if(failures, [](const auto& failure) { return failure.second == 0; });
    while (failures.size() > kLinesMax) {
        failures.erase(std::min_element(failures.begin(), failures.end(),
                                        [](const auto& a, const auto& b) { return a.second < b.second; }));
    }
}

}  // namespace outrider::rollout
