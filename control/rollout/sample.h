// Holds the statistics that canary analysis (canary_analysis.h) uses. Pure.
#pragma once

#include <array>
#include <vector>

#include "control/rollout/keys.h"

namespace outrider::rollout {

// Says which outcomes count as bad. Each level includes those before it. So a fix that turns failures into
// the service's ordinary 404s does not count as worse at any level.
enum Level : std::uint8_t { kFailures, kRejections, kRedirects };
inline constexpr std::array kLevels{kFailures, kRejections, kRedirects};

// Counts some requests, and how many of them had a bad outcome.
struct Sample {
    double requests = 0;
    double bad = 0;
    double share() const { return requests > 0 ? bad / requests : 0; }
    Sample& operator+=(const Sample& other);
};

// Returns the requests of `tally`, and those among them that are bad on `level`.
Sample sample_of(const Tally& tally, Level level);

Tally& operator+=(Tally& sum, const Tally& more);

// Returns the growth between two tallies. A number that fell gives 0, and the outcomes of the result never
// exceed its requests.
Tally operator-(const Tally& later, const Tally& earlier);

// Returns an upper bound of the probability that chance alone makes `own` so much worse than `other`. This is
// the one-sided form of Fisher's exact test (Fisher, 1935).
double fisher_p_value(const Sample& own, const Sample& other);

// Returns the sample with the median share, or the better one of the two in the middle. The median of small
// samples is mostly noise, so the samples that differ from it only by chance are added to it.
Sample median_of(std::vector<Sample> samples);

}  // namespace outrider::rollout
