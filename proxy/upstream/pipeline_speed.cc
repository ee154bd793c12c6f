#include "proxy/upstream/pipeline_speed.h"

#include <algorithm>
#include <cmath>

namespace outrider::proxy {
namespace {

// This offset is added to both latencies before they are compared, because scheduling alone can double a
// short latency.
constexpr Duration kLatencyOffset = std::chrono::milliseconds(5);

// One latency is "slower" than another if their ratio exceeds this. Together with kLatencyOffset, that means
// by more than 20 % plus 1 ms.
constexpr double kSlowerRatio = 1.2;
constexpr double kChangedRatio = 3;

// This margin has two uses. First, pooled requests "fail more" if their failure rate exceeds 2 * (the failure
// rate of pipelined requests) + margin. Second, a trial (see below) is aborted if more than this share of the
// connections still await their first response. A smaller share is tolerated, because a few connections may
// merely have a slow first request.
constexpr double kFailureMargin = 0.1;
constexpr Duration kShedFor = std::chrono::seconds(5);

// A measurement window must be longer than a garbage collection pause or a scheduler time slice.
constexpr Duration kSpeedWindowMin = std::chrono::milliseconds(150);
constexpr std::uint64_t kSpeedWindowResponsesMin = 32;
constexpr std::uint64_t kSampleSize = 8;
constexpr Duration kSampleWaitMax = std::chrono::seconds(1);

// In a trial, all requests use pooled connections for a moment (pipeline_speed.h). The trial starts measuring
// only after a delay, so that pipelines can drain and pooled connections can open. The delay is this factor
// times the latency of pipelined requests.
constexpr int kTrialLeadIn = 2;

// These constants say how long the verdict "pipelined" stays valid. The verdict lasts longer after a trial
// than after a sample alone, because a trial opens many connections and should not be repeated often.
constexpr Duration kVerdictAfterSample = std::chrono::seconds(1);
constexpr Duration kVerdictAfterTrial = std::chrono::seconds(20);

// The verdict "pooled" stays valid for this factor times the latency that pipelining added. For example, 10
// ms of added latency gives 2 s. A verdict that rests on a small difference may be wrong, so it expires soon.
constexpr int kVerdictPerDelay = 200;

// A verdict stays valid longer each time that a trial confirms it, because every comparison slows down some
// requests.
constexpr int kVerdictGrowth = 4;
constexpr Duration kVerdictMax = std::chrono::hours(1);

double latency_ratio(Duration latency, Duration to) {
    return nanos_of(latency + kLatencyOffset) / nanos_of(to + kLatencyOffset);
}

}  // namespace

void PipelineSpeed::Latencies::add(Duration latency) {
    log_sum_ += std::log(nanos_of(latency + kLatencyOffset));
    ++count_;
}

Duration PipelineSpeed::Latencies::typical() const {
    if (count_ == 0) return Duration(0);
    return Duration(std::llround(std::exp(log_sum_ / static_cast<double>(count_)))) - kLatencyOffset;
}

PipelineGroup PipelineSpeed::assign(Instant now) {
    if (sample_.count() >= kSampleSize || now < next_sample_at_) return PipelineGroup::kPipelined;
    next_sample_at_ = now + kSampleWaitMax;
    return PipelineGroup::kSample;
}

std::optional<PipelineSpeed::Verdict> PipelineSpeed::record(const Measurement& measurement, Instant now) {
    if (measurement.group == PipelineGroup::kSample) {
        sample_.add(measurement.latency);
        next_sample_at_ = now;
        return std::nullopt;
    }

    if (!window_began_) window_began_ = now;
    if (measurement.group == PipelineGroup::kPipelined) last_pipelined_at_ = now;
    const PipelineGroup preferred = prefers_pooled() ? PipelineGroup::kPooled : PipelineGroup::kPipelined;
    if (measurement.group != preferred) return std::nullopt;
    ++ended_;
    if (measurement.failed) ++failed_;
    if (phase_ == Phase::kTrial && pooled_fail_more()) return abort_trial(now);
    if (now < *window_began_) return std::nullopt;

    // A request that the pipeline handed back without a response must be sent again, so add the typical
    // latency of a pooled request to the time that it has already waited.
    window_.add(measurement.returned ? measurement.latency + sample_.typical() : measurement.latency);
    if (window_.count() < kSpeedWindowResponsesMin || now - *window_began_ < kSpeedWindowMin)
        return std::nullopt;
    if (phase_ == Phase::kSample) return end_sample(now);
    if (phase_ == Phase::kTrial)
        return measurement.unanswered_share > kFailureMargin ? abort_trial(now) : end_trial(now);
    review_verdict(now);
    return std::nullopt;
}

void PipelineSpeed::begin_window(Phase phase, Instant at) {
    phase_ = phase;
    window_ = {};
    ended_ = 0;
    failed_ = 0;
    window_began_ = at;
}

double PipelineSpeed::window_rate(Instant now) const {
    return static_cast<double>(window_.count()) / seconds_of(now - *window_began_);
}

bool PipelineSpeed::pooled_fail_more() const {
    return prefers_pooled() && failed_ >= kSampleSize &&
           failure_share() > 2 * pipelined_failure_share_ + kFailureMargin;
}

// Starts a new comparison if the verdict has expired, if pooled requests fail more, or if the latency has
// changed by kChangedRatio, which suggests that the service's handlers have become slower or faster.
void PipelineSpeed::review_verdict(Instant now) {
    const Duration latency = window_.typical();
    const double change = slower_ ? latency_ratio(reference_, latency) : latency_ratio(latency, reference_);
    if (now < verdict_ends_ && change < kChangedRatio && !pooled_fail_more()) {
        begin_window(phase_, now);
        return;
    }
    sample_ = {};
    first_window_.reset();
    begin_window(Phase::kSample, now);
}

std::optional<PipelineSpeed::Verdict> PipelineSpeed::end_sample(Instant now) {
    // A single server freeze can fill a window with slow responses, so the faster of two windows is used.
    if (!first_window_) {
        first_window_ = window_.typical();
        begin_window(Phase::kSample, now);
        return std::nullopt;
    }

    if (sample_.count() < kSampleSize) return std::nullopt;
    const Duration pipelined = std::min(*first_window_, window_.typical());
    if (latency_ratio(pipelined, sample_.typical()) <= kSlowerRatio) {
        verdict_length_ = Duration(0);
        return decide({.slower = false, .pipelined = pipelined, .pooled = sample_.typical()},
                      kVerdictAfterSample, now);
    }

    reference_ = pipelined;
    pipelined_failure_share_ = failure_share();
    pipelined_rate_ = window_rate(now);
    begin_window(Phase::kTrial, now + kTrialLeadIn * pipelined);
    return std::nullopt;
}

std::optional<PipelineSpeed::Verdict> PipelineSpeed::end_trial(Instant now) {
    const Duration pooled = window_.typical();
    const Duration window = now - *window_began_;

    // On a busy server, pooled requests may be fast only because the server neglects the requests that are
    // still in the pipelines. Assume that this has happened if the pipelines have not drained and throughput
    // has not clearly risen.
    const bool drained = now - last_pipelined_at_ > window / 2;
    const bool starves = !drained && window_rate(now) <= kSlowerRatio * pipelined_rate_;
    const Verdict verdict{.slower = !starves && latency_ratio(reference_, pooled) > kSlowerRatio,
                          .pipelined = reference_,
                          .pooled = pooled};
    return decide(verdict, verdict.slower ? kVerdictPerDelay * (reference_ - pooled) : kVerdictAfterTrial,
                  now);
}

std::optional<PipelineSpeed::Verdict> PipelineSpeed::abort_trial(Instant now) {
    sheds_until_ = now + kShedFor;
    return decide({.slower = false, .pipelined = reference_}, kVerdictAfterTrial, now);
}

std::optional<PipelineSpeed::Verdict> PipelineSpeed::decide(const Verdict& verdict, Duration stands_for,
                                                            Instant now) {
    if (verdict.slower == slower_) stands_for = std::max(stands_for, kVerdictGrowth * verdict_length_);
    verdict_length_ = std::min(stands_for, kVerdictMax);
    verdict_ends_ = now + verdict_length_;
    reference_ = verdict.slower ? verdict.pooled : verdict.pipelined;
    begin_window(verdict.slower ? Phase::kPooled : Phase::kPipelined, now);
    if (verdict.slower == slower_) return std::nullopt;
    slower_ = verdict.slower;
    return verdict;
}

}  // namespace outrider::proxy
