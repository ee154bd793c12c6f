#include "filters/retry/retry.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <cstring>
#include <ctime>
#include <string>

#include "base/bytes.h"
#include "base/contains.h"

namespace outrider::filters {
namespace {

bool listed(const RetryLimits& limits, const AttemptResult& result) {
    if (result.end == AttemptEnd::kReset) return limits.reset;
    if (result.end == AttemptEnd::kTimeout) return limits.timeout;
    return result.end == AttemptEnd::kStatus && status_listed(limits, result.status);
}

// Returns the range of the jitter before the next attempt.
Duration backoff_cap(const RetryLimits& limits, const RetrySituation& situation) {
    Duration cap = std::min(limits.backoff_base, limits.backoff_max);
    for (std::uint32_t n = 1; n < situation.attempts_made && cap > Duration::zero(); ++n) {
        if (cap > limits.backoff_max / 2) return limits.backoff_max;
        cap *= 2;
    }
    return std::max(cap, Duration::zero());
}

constexpr RetryDecision refuse(ResendReason why) {
    return {.again = false, .wait = {}, .why = why};
}

}  // namespace

bool status_listed(const RetryLimits& limits, int status) {
    if (limits.any_5xx && status >= 500 && status <= 599) return true;
    return contains(limits.statuses, status);
}

RetryDecision decide_retry(const RetryLimits& limits, const RetrySituation& situation,
                           const AttemptResult& result, RetryBudget& budget, Instant now, Random& random) {
    if (!listed(limits, result)) return refuse(ResendReason::kNotListed);
    // A response that says "not executed" is enough to release an idempotency key, but not to retry an unsafe
    // request.
    const bool had_no_effect =
        result.delivery != Delivery::kMaybeExecuted && result.end != AttemptEnd::kStatus;
    if (!had_no_effect && !situation.retryable) return refuse(ResendReason::kNotSafe);
    if (situation.attempts_made >= limits.attempts) return refuse(ResendReason::kAttemptsSpent);
    if (!situation.body_replayable) return refuse(ResendReason::kBodyNotReplayable);

    const Duration wait_min = std::max(result.retry_after.value_or(Duration::zero()), Duration::zero());
    if (wait_min > std::max(limits.backoff_max, Duration::zero())) return refuse(ResendReason::kRetryAfter);
    const Duration cap = backoff_cap(limits, situation);
    const Duration wait_max =
        cap < limits.backoff_max - wait_min ? wait_min + cap : std::max(limits.backoff_max, wait_min);
    const Duration wait = uniform(wait_min, wait_max, random);
    if (situation.time_left && wait >= *situation.time_left) return refuse(ResendReason::kDeadline);

    if (!budget.try_retry(now)) return refuse(ResendReason::kBudget);
    return {.again = true, .wait = wait, .why = {}};
}

// ---- Retry-After ------------------------------------------------------------------------------------------

namespace {

constexpr std::int64_t kRetryAfterMaxSeconds = 24 * 60 * 60;

// These are the forms of RFC 9110 section 5.6.7. Outrider never sets a locale for times, so the names of days
// and months are English.
constexpr const char* kHttpDateFormats[] = {
    "%a, %d %b %Y %H:%M:%S GMT",  // IMF-fixdate
    "%A, %d-%b-%y %H:%M:%S GMT",  // RFC 850
    "%a %b %e %H:%M:%S %Y",       // asctime
    "%a %b %d %H:%M:%S %Y",       // asctime with a leading zero
};
constexpr int kTmBaseYear = 1900;

// strptime() also accepts other spellings, so the parsed date is formatted again and must match the input.
std::optional<std::tm> parse_exactly(const std::string& text, const char* format) {
    std::tm date{};
    if (::strptime(text.c_str(), format, &date) == nullptr) return std::nullopt;
    std::array<char, 64> printed{};
    const std::size_t size = std::strftime(printed.data(), printed.size(), format, &date);
    if (text != std::string_view(printed.data(), size)) return std::nullopt;
    return date;
}

// Returns the seconds since the Unix epoch, or nullopt for an invalid date. A leap second is valid.
std::optional<std::int64_t> parse_http_date(const std::string& text, int year_now) {
    for (const char* const format : kHttpDateFormats) {
        std::optional<std::tm> date = parse_exactly(text, format);
        if (!date) continue;

        int year = kTmBaseYear + date->tm_year;
        if (std::strstr(format, "%y") != nullptr) {
            const int latest = year_now + 50;
            year = latest - (latest - year % 100) % 100;
        }

        const auto day = std::chrono::year(year) / (date->tm_mon + 1) / date->tm_mday;
        if (year < kTmBaseYear || !day.ok() || date->tm_sec > 60) return std::nullopt;
        date->tm_year = year - kTmBaseYear;
        return ::timegm(&*date);
    }
    return std::nullopt;
}

int year_of(WallTime now) {
    const std::chrono::sys_time<std::chrono::microseconds> instant{
        std::chrono::microseconds(now.unix_micros)};
    return int(std::chrono::year_month_day(std::chrono::floor<std::chrono::days>(instant)).year());
}

}  // namespace

std::optional<Duration> parse_retry_after(std::string_view value, WallTime now) {
    value = trim_ows(value);
    if (!value.empty() && std::all_of(value.begin(), value.end(), ascii_digit)) {
        std::int64_t seconds = 0;
        for (const char c : value) {
            seconds = std::min(kRetryAfterMaxSeconds, seconds * 10 + (c - '0'));
        }
        return std::chrono::seconds(seconds);
    }

    const std::optional<std::int64_t> seconds = parse_http_date(std::string(value), year_of(now));
    if (!seconds) return std::nullopt;
    const std::int64_t micros = *seconds * 1'000'000 - now.unix_micros;
    return std::chrono::microseconds(std::clamp<std::int64_t>(micros, 0, kRetryAfterMaxSeconds * 1'000'000));
}

}  // namespace outrider::filters
