#include "control/rollout/health_pacer.h"

#include <algorithm>

namespace outrider::rollout {
namespace {

constexpr Duration kNumbersWaitMax = 24h;

std::vector<Health::Alert> without_numbers(std::vector<Health::Alert> alerts) {
    // Remove the digits and dots. Remove each "s" too, so that "1 request" equals "2 requests".
    for (Health::Alert& alert : alerts)
        std::erase_if(alert.what, [](char c) { return (c >= '0' && c <= '9') || c == '.' || c == 's'; });
    return alerts;
}

}  // namespace

void HealthPacer::observe(Instant now, Health health) {
    std::ranges::stable_sort(health.alerts, worse_alert);
    if (health.alerts.size() > kLinesMax) health.alerts.resize(kLinesMax);
    if (health.alerts != present_.alerts) changed_at_ = now;
    present_ = std::move(health);
}

const Health& HealthPacer::choose(Instant now) {
    chosen_.leads = present_.leads;
    if (now < not_before_ || chosen_ == present_) return chosen_;

    const bool news = chosen_.application != present_.application ||
                      without_numbers(chosen_.alerts) != without_numbers(present_.alerts);
    if (!news && now < std::min(numbers_at_, changed_at_ + kSettled)) return chosen_;

    numbers_wait_ = news ? kReportEvery : std::min(2 * numbers_wait_, kNumbersWaitMax);
    numbers_at_ = now + numbers_wait_;
    unconfirmed_ = true;
    chosen_ = present_;
    return chosen_;
}

void HealthPacer::on_written(Instant now, bool confirmed) {
    if (unconfirmed_) not_before_ = now + kReportEvery;
    if (confirmed) unconfirmed_ = false;
}

}  // namespace outrider::rollout
