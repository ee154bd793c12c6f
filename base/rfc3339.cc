#include "base/rfc3339.h"

#include <algorithm>
#include <ctime>

#include <fmt/chrono.h>

#include "base/bytes.h"

namespace outrider {
namespace {

std::string date_and_time(WallTime time) {
    return fmt::format("{:%Y-%m-%dT%H:%M:%S}", fmt::gmtime(static_cast<std::time_t>(time.unix_seconds())));
}

// Returns the seconds by which an offset such as "Z" or "+02:00" is ahead of UTC.
std::optional<std::int64_t> utc_offset_seconds(std::string_view text) {
    if (text == "Z") return 0;
    if (text.size() != 6 || (text[0] != '+' && text[0] != '-') || text[3] != ':') return std::nullopt;
    const auto hours = parse_decimal(text.substr(1, 2));
    const auto minutes = parse_decimal(text.substr(4));
    if (!hours || !minutes || *hours > 23 || *minutes > 59) return std::nullopt;
    return (text[0] == '-' ? -60 : 60) * static_cast<std::int64_t>(*hours * 60 + *minutes);
}

}  // namespace

std::string rfc3339(WallTime time) {
    return date_and_time(time) + 'Z';
}

std::string rfc3339_micros(WallTime time) {
    const std::int64_t micros = std::max<std::int64_t>(time.unix_micros, 0);
    return fmt::format("{}.{:06}Z", date_and_time({micros}), micros % 1'000'000);
}

std::optional<WallTime> parse_rfc3339(std::string_view text) {
    std::tm parts{};
    if (::strptime(std::string(text).c_str(), "%Y-%m-%dT%H:%M:%S", &parts) == nullptr) return std::nullopt;
    const WallTime local{static_cast<std::int64_t>(::timegm(&parts)) * 1'000'000};

    // strptime() also accepts February 31, and numbers without their leading zeros.
    const std::string canonical = date_and_time(local);
    if (!text.starts_with(canonical)) return std::nullopt;
    text.remove_prefix(canonical.size());

    if (text.starts_with('.'))
        text.remove_prefix(std::min(text.find_first_not_of("0123456789", 1), text.size()));
    const auto offset = utc_offset_seconds(text);
    if (!offset) return std::nullopt;
    return WallTime{local.unix_micros - *offset * 1'000'000};
}

}  // namespace outrider
