#include "proxy/snapshot/reads.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/uv/loop.h"

namespace outrider::proxy {

namespace {
constexpr Duration kLossAlertTime = std::chrono::hours(1);
}  // namespace

void Reads::configure(Duration max_staleness) {
    const std::lock_guard lock(mutex_);
    freshness_.configure(max_staleness);
    by_followers_ = max_staleness != Duration(0);
}

bool Reads::alerts_loss(Instant now) const {
    const std::lock_guard lock(mutex_);
    return now < loss_alert_until_;
}

void Reads::on_applied(std::string_view text, const std::string& group, leadership::Position floor,
                       ResponseTo request) {
    const std::optional<leadership::Position> applied =
        text.empty() ? leadership::Position{} : leadership::parse_position(text);
    if (!applied) {
        const bool warned_before = warned_.exchange(true);
        if (!warned_before)
            log_warning("{}: ignored the service's Outrider-Applied header \"{}\": expected TOKEN.POSITION",
                        group, text.substr(0, 80));
        return;
    }

    const std::lock_guard lock(mutex_);
    const Instant now = uv::read_boot_clock();
    // The service has lost writes if it reports a position behind one that it had reported before. `floor` is
    // the highest position that was known when the request was sent. A new term of leadership may have begun
    // since then, so the position must also be behind the highest position of the current term.
    if (!lost_writes_ && is_behind(*applied, floor) && is_behind(*applied, reported_.highest)) {
        if (request == ResponseTo::kWrite || now >= loss_alert_until_) {
            reported_.fell_to = applied;
            lost_writes_ = true;
        }
        loss_alert_until_ = now + kLossAlertTime;
    }

    if (text.empty()) return;
    has_floor_ = has_led_;
    freshness_.on_applied(*applied, now);
    reported_.latest = *applied;
    if (!lost_writes_) reported_.highest = std::max(reported_.highest, *applied);
}

void Reads::on_checked(std::string_view text, const std::string& group, leadership::Position floor) {
    on_applied(text, group, floor, ResponseTo::kRead);
    if (!leadership::parse_position(text)) return;
    const std::lock_guard lock(mutex_);
    reported_.in_checks = true;
}

void Reads::on_leader(leadership::Position last, Instant sent_at) {
    const std::lock_guard lock(mutex_);
    freshness_.on_leader(last, sent_at);
}

void Reads::on_polled(leadership::Position last) {
    const std::lock_guard lock(mutex_);
    polled_ = {last, uv::read_boot_clock()};
}

std::optional<Reads::Polled> Reads::take_polled() {
    const std::lock_guard lock(mutex_);
    return std::exchange(polled_, std::nullopt);
}

leadership::ReportedPositions Reads::reported() const {
    const std::lock_guard lock(mutex_);
    return reported_;
}

void Reads::begin_term(leadership::Position position) {
    const std::lock_guard lock(mutex_);
    reported_.highest = position;
    reported_.fell_to.reset();
    has_led_ = true;
    has_floor_ = position != leadership::Position{};
    lost_writes_ = false;
}

leadership::Position Reads::newest() const {
    const std::lock_guard lock(mutex_);
    return freshness_.newest();
}

std::optional<leadership::Position> Reads::min_position(const std::string_view* session) const {
    leadership::Position seen;
    if (session != nullptr) {
        const std::optional<leadership::Position> parsed = leadership::parse_position(*session);
        if (!parsed) return {};
        seen = *parsed;
    }
    const std::lock_guard lock(mutex_);
    if (lost_writes_ && is_behind(reported_.latest, reported_.highest)) return {};
    const std::optional<leadership::Position> fresh = freshness_.min_position(uv::read_boot_clock());
    return fresh ? std::optional(std::max(*fresh, seen)) : std::nullopt;
}

}  // namespace outrider::proxy
