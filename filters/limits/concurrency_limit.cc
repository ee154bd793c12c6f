#include "filters/limits/concurrency_limit.h"

#include <algorithm>
#include <cmath>

#include "base/check.h"
#include "base/random.h"

namespace outrider::filters {
namespace {

// A worker that notices a slot later than this skips it, because the other workers would finish earlier.
constexpr Duration kSlotSlack = std::chrono::milliseconds(50);

// A measurement admits this share of the limit.
constexpr double kMeasureShare = 0.25;

// A measurement lasts at least this many times the baseline.
constexpr double kMeasureBaselines = 20;

// The queue empties during this first share of a measurement, which gives no samples.
constexpr double kMeasureSettle = 0.25;

// A measurement with fewer samples is discarded.
constexpr std::uint32_t kMeasureSamplesMin = 10;

// One measurement raises the baseline by at most this factor.
constexpr double kRiseMax = 2;

// A window's mean below this share of the baseline shows that the service has recovered.
constexpr double kRecoveredShare = 0.25;

}  // namespace

ConcurrencyLimit::ConcurrencyLimit(ConcurrencyLimits limits, std::uint64_t seed)
    : limits_(limits), seed_(seed), limit_(kStart) {
    configure(limits);
}

void ConcurrencyLimit::configure(ConcurrencyLimits limits) {
    require(limits.min > 0, "a concurrency limit's min is above 0");
    require(limits.min <= limits.max, "a concurrency limit's min is not above its max");
    limits_ = limits;
    limit_ = std::clamp(limit_, limits.min, limits.max);
}

bool ConcurrencyLimit::try_acquire(Instant now) {
    on_time(now);
    if (in_flight_ >= limit()) {
        ++window_.refused;
        return false;
    }
    ++in_flight_;
    window_.in_flight_peak = std::max(window_.in_flight_peak, in_flight_);
    return true;
}

void ConcurrencyLimit::release(Instant now, Duration latency, Outcome outcome) {
    require(in_flight_ > 0, "a release follows an acquire");
    on_time(now);
    --in_flight_;
    if (outcome == Outcome::kIgnored) return;

    double value = std::max(nanos_of(latency), 1.0);
    if (baseline_ > 0) value = std::min(value, kOutlierTimes * baseline_);
    if (measurement_.active) {
        if (outcome == Outcome::kSample && now - latency >= measurement_.count_from)
            measurement_.latency.add(value);
        return;
    }

    if (now < window_.start) return;
    if (outcome == Outcome::kDropped) {
        ++window_.drops;
    } else {
        window_.latency.add(value);
    }

    const std::uint32_t samples = window_.latency.count + window_.drops;
    const Duration length = now - window_.start;
    const bool full = samples >= kWindowSamples && length >= kWindowMin;
    const bool slow = samples >= kWindowSlowSamples && length >= kWindowSlow;
    if (full || slow) close_window(now);
}

std::uint32_t ConcurrencyLimit::limit() const {
    const double limit = measurement_.active ? measurement_.reduced_limit : limit_;
    return static_cast<std::uint32_t>(std::max(limit, 1.0));
}

Duration ConcurrencyLimit::retry_after() const {
    const Duration wait = duration_of_nanos(2 * std::max(baseline_, last_mean_));
    return std::clamp<Duration>(wait, std::chrono::milliseconds(100), std::chrono::seconds(10));
}

void ConcurrencyLimit::Mean::add(double value) {
    sum += value;
    ++count;
}

void ConcurrencyLimit::on_time(Instant now) {
    if (in_flight_ == 0 && now - last_event_ > kIdle) {
        restart_window(now);
        epoch_ = {};
        shedding_windows_ = 0;
    }
    last_event_ = now;

    if (measurement_.active && now >= measurement_.end &&
        (measurement_.latency.count >= kMeasureSamples || now >= measurement_.deadline)) {
        end_measurement(now);
    }

    if (now < next_slot_) return;
    const bool in_time = now - next_slot_ < kSlotSlack;
    next_slot_ = slot_after(now);
    if (in_time && shedding_windows_ > 0) start_measurement(now, /*may_rise=*/true);
}

void ConcurrencyLimit::close_window(Instant now) {
    const double mean = window_.latency.count > 0 ? window_.latency.value() : last_mean_;
    if (window_.latency.count > 0) update_baseline(mean);
    const double gradient = this->gradient();
    const double before = limit_;
    const bool refused = window_.refused > 0;
    const bool late = window_.latency.count > 0 && mean > kTolerance * baseline_;
    last_mean_ = mean;

    if (2.0 * window_.in_flight_peak >= limit_) {
        if (gradient < 1) slow_start_ = false;
        const double room = gradient > kGradientMin ? std::max(1.0, std::sqrt(limit_) / 2) : 0;
        limit_ = std::clamp(slow_start_ && refused ? 2 * limit_ : gradient * limit_ + room, limits_.min,
                            limits_.max);
    }
    restart_window(limit_ < before ? now + std::min(duration_of_nanos(mean), kWindowSlow) : now);

    if (!refused && shedding_windows_ > 0) --shedding_windows_;
    if (!refused || !late) return;
    shedding_windows_ = std::min(shedding_windows_ + 1, kSheddingWindows);
    if (shedding_windows_ == kSheddingWindows && now >= early_from_)
        start_measurement(now, /*may_rise=*/false);
}

double ConcurrencyLimit::gradient() const {
    double gradient = 1;
    if (window_.latency.count > 0) gradient = std::min(1.0, kTolerance * baseline_ / window_.latency.value());
    const double samples = window_.latency.count + window_.drops;
    gradient = std::min(gradient, 1 - window_.drops / samples);
    return std::max(gradient, kGradientMin);
}

void ConcurrencyLimit::update_baseline(double mean) {
    if (baseline_ == 0 || mean < kRecoveredShare * baseline_) {
        baseline_ = mean;
        baseline_provisional_ = true;
        epoch_ = {};
    }

    epoch_.sum += window_.latency.sum;
    epoch_.count += window_.latency.count;
    if (epoch_.count < kEpochSamples) return;
    if (baseline_provisional_ || epoch_.value() < baseline_) baseline_ = epoch_.value();
    baseline_provisional_ = false;
    epoch_ = {};
}

void ConcurrencyLimit::start_measurement(Instant now, bool may_rise) {
    const double length_min = std::max(nanos_of(kMeasureMin), kMeasureBaselines * baseline_);
    const Duration length = duration_of_nanos(std::min(length_min, nanos_of(kMeasureMax) / 2));
    measurement_ = Measurement{.active = true,
                               .may_rise = may_rise,
                               .count_from = now + duration_of_nanos(kMeasureSettle * nanos_of(length)),
                               .end = now + length,
                               .deadline = now + kMeasureMax,
                               .reduced_limit = std::max(limits_.min, kMeasureShare * limit_),
                               .latency = {}};
    early_from_ = now + kMeasureEarlyPeriod;
}

void ConcurrencyLimit::end_measurement(Instant now) {
    measurement_.active = false;
    restart_window(now);
    epoch_ = {};
    if (measurement_.latency.count < kMeasureSamplesMin) return;

    const double before = baseline_;
    const double measured = std::min(measurement_.latency.value(), kRiseMax * baseline_);
    if (measured > baseline_ && !measurement_.may_rise) return;
    baseline_ = measured;
    baseline_provisional_ = false;
    limit_ = std::clamp(limit_ * std::clamp(baseline_ / before, kGradientMin, 1.0), limits_.min, limits_.max);
}

void ConcurrencyLimit::restart_window(Instant start) {
    window_ = Window{};
    window_.start = start;
    window_.in_flight_peak = in_flight_;
}

// Slot k lies at a pseudo-random time in the first half of period k, so that slots never align
// with periodic load.
Instant ConcurrencyLimit::slot_after(Instant now) const {
    for (Duration::rep k = now.time_since_epoch() / kMeasurePeriod;; ++k) {
        const auto half = static_cast<std::uint64_t>(kMeasurePeriod.count() / 2);
        const std::uint64_t jitter =
            scale64(mix64(seed_ + static_cast<std::uint64_t>(k) * 0x9e3779b97f4a7c15ULL), half);
        const Instant slot{k * kMeasurePeriod + Duration(static_cast<Duration::rep>(jitter))};
        if (slot > now) return slot;
    }
}

}  // namespace outrider::filters
