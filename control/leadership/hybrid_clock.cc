#include "control/leadership/hybrid_clock.h"

#include <functional>
#include <limits>
#include <utility>

#include <fmt/format.h>

namespace outrider::leadership {
namespace {

std::int64_t clock_millis(Instant instant) {
    return instant.time_since_epoch() / std::chrono::milliseconds(1);
}

std::int64_t clock_offset(Token wall, Instant instant) {
    return static_cast<std::int64_t>(wall) - clock_millis(instant);
}

Token bounded_token(std::int64_t millis) {
    return std::min(static_cast<Token>(std::max<std::int64_t>(millis, 0)), kReportedTokenMax);
}

}  // namespace

Token token_at(WallTime wall) {
    return bounded_token(wall.unix_micros / 1000);
}

MajorityClock::MajorityClock(std::vector<std::string> members, Duration lease)
    : members_(std::move(members)),
      lease_(lease),
      tolerance_millis_(lease * 3 / 8 / std::chrono::milliseconds(1)),
      offsets_(members_.size()) {}

void MajorityClock::begin_round() {
    offsets_.assign(members_.size(), std::nullopt);
}

void MajorityClock::on_reply(std::size_t member, Token wall, Instant asked, Instant now) {
    const Offset offset{.min = clock_offset(wall, now), .max = clock_offset(wall, asked)};
    std::optional<Offset>& known = offsets_[member];
    const bool known_is_tighter = known && known->max - known->min < offset.max - offset.min;
    if (asked > now || known_is_tighter) return;
    known = offset;

    // The latest token is in doubt if it was chosen while the clocks did not agree (see doubt()). Clear the
    // doubt if the clocks now agree and show that the token was high enough. A token that was too low stays
    // in doubt.
    const bool high_enough =
        majority_within(std::numeric_limits<std::int64_t>::min(), token_offset_ + tolerance_millis_);
    if (agreed() && high_enough) doubt_.clear();
}

Token MajorityClock::time(Instant now) const {
    const std::optional<std::int64_t> offset = majority_offset();
    return offset ? bounded_token(*offset + clock_millis(now)) : 0;
}

bool MajorityClock::agreed() const {
    const std::optional<std::int64_t> offset = majority_offset();
    return offset && majority_within(*offset - tolerance_millis_, *offset + tolerance_millis_);
}

std::optional<Instant> MajorityClock::wait_until(Instant now) {
    if (agreed()) {
        wait_began_.reset();
        return std::nullopt;
    }

    if (!wait_began_ || now >= *wait_began_ + lease_) wait_began_ = now;
    const Instant until = *wait_began_ + lease_ / 4;
    return now < until ? std::optional(until) : std::nullopt;
}

void MajorityClock::on_proposed(Token token, Token wall, Instant now) {
    token_offset_ = clock_offset(token, now);
    doubt_ = agreed() ? std::string() : describe(clock_offset(wall, now));
}

// Returns the highest offset that a majority of the members' clocks are known to have at least. Returns
// nullopt while too few members have replied. For example, if the lower bounds of three members' offsets are
// 10, 20 and 90, the result is 20.
std::optional<std::int64_t> MajorityClock::majority_offset() const {
    std::vector<std::int64_t> reached;
    for (const std::optional<Offset>& offset : offsets_)
        if (offset) reached.push_back(offset->min);
    if (reached.size() <= members_.size() / 2) return std::nullopt;

    std::sort(reached.begin(), reached.end(), std::greater<>());
    return reached[members_.size() / 2];
}

bool MajorityClock::majority_within(std::int64_t min, std::int64_t max) const {
    std::size_t within = 0;
    for (const std::optional<Offset>& offset : offsets_)
        if (offset && offset->min >= min && offset->max <= max) ++within;
    return within > members_.size() / 2;
}

std::string MajorityClock::describe(std::int64_t own_offset) const {
    const auto seconds = [](std::int64_t millis) { return static_cast<double>(millis) / 1000; };
    std::string out = fmt::format(
        "could not confirm that a majority of the clocks agree within {:.3f} s; offsets from this sidecar's "
        "clock:",
        seconds(tolerance_millis_));
    for (std::size_t i = 0; i < members_.size(); ++i) {
        out += (i == 0 ? " " : ", ") + members_[i];
        if (const std::optional<Offset>& offset = offsets_[i]) {
            const std::int64_t error = (offset->max - offset->min) / 2;
            out += fmt::format(" {:+.3f} s (+/- {:.3f})", seconds(offset->min + error - own_offset),
                               seconds(error));
        } else {
            out += " did not reply";
        }
    }
    return out;
}

}  // namespace outrider::leadership
