#include "proxy/leadership/reads.h"

#include <algorithm>

#include "base/log.h"
#include "base/uv/loop.h"

namespace outrider::proxy {

void Reads::configure(Duration max_staleness) {
    const std::lock_guard lock(mutex_);
    freshness_.configure(max_staleness);
    on_ = max_staleness != Duration(0);
}

void Reads::on_applied(std::string_view text, const std::string& group) {
    const std::optional<leadership::Position> applied = leadership::parse_position(text);
    if (!applied) {
        if (!text.empty() && !warned_.exchange(true))
            log_warning("{}: ignored the application's Outrider-Applied \"{}\", which is not TOKEN.POSITION",
                        group, text.substr(0, 80));
        return;
    }
    const std::lock_guard lock(mutex_);
    freshness_.on_applied(*applied, uv::read_boot_clock());
}

void Reads::on_leader(leadership::Position last, Instant sent_at) {
    const std::lock_guard lock(mutex_);
    freshness_.on_leader(last, sent_at);
}

void Reads::on_former_leader(leadership::Position last) {
    const std::lock_guard lock(mutex_);
    freshness_.on_heard(last);
}

bool Reads::caught_up() const {
    const std::lock_guard lock(mutex_);
    return freshness_.caught_up();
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
    const std::optional<leadership::Position> fresh = freshness_.min_position(uv::read_boot_clock());
    return fresh ? std::optional(std::max(*fresh, seen)) : std::nullopt;
}

}  // namespace outrider::proxy
