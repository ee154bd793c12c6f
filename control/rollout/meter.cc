#include "control/rollout/meter.h"

#include <algorithm>

#include <fmt/format.h>

namespace outrider::rollout {
namespace {

constexpr std::size_t kRecentSamples = 10;

std::string describe_failure(int status, std::string own_error) {
    if (status == 0) return "the client left before the response";
    if (own_error.empty()) return fmt::format("{} by the application", status);
    std::replace(own_error.begin(), own_error.end(), '_', ' ');
    return fmt::format("{} by outrider: {}", status, own_error);
}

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
    for (const auto& [kind, total] : totals.failures) {
        const std::uint64_t count = total - base_.failures[kind];
        if (count == 0) continue;
        (kind.first / 100 == 5 || !kind.second.empty() ? counts_.errors : counts_.rejections) += count;
        failures[describe_failure(kind.first, kind.second)] += count;
        if (failures.size() <= kLinesMax) continue;
        failures.erase(std::min_element(failures.begin(), failures.end(),
                                        [](const auto& a, const auto& b) { return a.second < b.second; }));
    }
}

}  // namespace outrider::rollout
