#include "control/rollout/sample.h"

#include <algorithm>
#include <cmath>

namespace outrider::rollout {
namespace {

constexpr double kOutlierPValue = 0.01;

double log_factorial(double n) {
    int sign = 0;
    return ::lgamma_r(n + 1, &sign);
}

double log_choose(double n, double k) {
    return log_factorial(n) - log_factorial(k) - log_factorial(n - k);
}

}  // namespace

Sample& Sample::operator+=(const Sample& other) {
    requests += other.requests;
    bad += other.bad;
    return *this;
}

Sample sample_of(const Tally& tally, Level level) {
    const std::uint64_t bad = tally.failures + (level >= kRejections ? tally.rejections : 0) +
                              (level >= kRedirects ? tally.redirects : 0);
    return {static_cast<double>(tally.requests), static_cast<double>(std::min(bad, tally.requests))};
}

Tally& operator+=(Tally& sum, const Tally& more) {
    sum.requests += more.requests;
    sum.failures += more.failures;
    sum.rejections += more.rejections;
    sum.redirects += more.redirects;
    return sum;
}

Tally operator-(const Tally& later, const Tally& earlier) {
    const auto grown = [&](std::uint64_t Tally::* number) {
        return later.*number - std::min(later.*number, earlier.*number);
    };
    Tally out{grown(&Tally::requests)};
    out.failures = std::min(grown(&Tally::failures), out.requests);
    out.rejections = std::min(grown(&Tally::rejections), out.requests - out.failures);
    out.redirects = std::min(grown(&Tally::redirects), out.requests - out.failures - out.rejections);
    return out;
}

// The exact p-value is the sum of a tail of the hypergeometric distribution. Its terms shrink at least as
// fast as a geometric series with the same first term and ratio. Return the sum of that series, which is an
// upper bound and needs no loop.
double fisher_p_value(const Sample& own, const Sample& other) {
    if (other.requests == 0 || own.share() <= other.share()) return 1;
    const double first = std::exp(log_choose(own.requests, own.bad) + log_choose(other.requests, other.bad) -
                                  log_choose(own.requests + other.requests, own.bad + other.bad));
    const double ratio =
        (own.requests - own.bad) * other.bad / ((own.bad + 1) * (other.requests - other.bad + 1));
    return ratio < 1 ? std::min(1.0, first / (1 - ratio)) : 1;
}

Sample median_of(std::vector<Sample> samples) {
    std::erase_if(samples, [](const Sample& sample) { return sample.requests == 0; });
    if (samples.empty()) return {};
    std::ranges::sort(samples, {}, &Sample::share);
    const Sample middle = samples[(samples.size() - 1) / 2];
    Sample out;
    for (const Sample& sample : samples) {
        if (std::min(fisher_p_value(sample, middle), fisher_p_value(middle, sample)) >= kOutlierPValue)
            out += sample;
    }
    return out;
}

}  // namespace outrider::rollout
