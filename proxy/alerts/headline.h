// Chooses the status summary, the one-line verdict at the top of the admin UI and of `outrider top`.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>

#include "proxy/telemetry/alert.h"

namespace outrider::proxy {

struct HeadlineFacts {
    std::span<const Alert> alerts{};  // from AlertHistory::update()
    WallTime healthy_since{};
    bool ready = true;
    bool serves_nothing = false;

    // Counts the retries with a key that reached the service on routes without keys. They raise no alert,
    // because the service may deduplicate them.
    std::uint64_t unstopped_retries = 0;
};

struct Headline {
    const char* tone;  // "good", "warn" or "bad"
    std::string text;
    std::optional<WallTime> since{};
};

Headline headline_of(const HeadlineFacts& facts);

}  // namespace outrider::proxy
