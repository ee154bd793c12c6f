// Durations and sizes come from config files: any input must yield a value or an error, and a printed value
// must parse back unchanged. Paths come from untrusted clients: a normalized path must be stable, and must
// not lead anywhere else.
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "base/check.h"
#include "base/units.h"
#include "base/url_path.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    // NOLINTNEXTLINE: libFuzzer hands bytes, the parsers read characters.
    const std::string_view text(reinterpret_cast<const char*>(data), size);
    if (const auto duration = outrider::parse_duration(text)) {
        const auto again = outrider::parse_duration(outrider::to_string(*duration));
        outrider::require(again.ok() && *again == *duration, "a printed duration reads back");
    }
    if (const auto bytes = outrider::parse_bytes(text)) {
        const auto again = outrider::parse_bytes(outrider::to_string(*bytes));
        outrider::require(again.ok() && *again == *bytes, "a printed size reads back");
    }
    if (const auto path = outrider::normal_path(text.starts_with('/') ? text : "/")) {
        const auto again = outrider::normal_path(*path);
        outrider::require(again.ok() && *again == *path, "a normal path is its own normal path");
        outrider::require((*path + "/").find("/../") == std::string::npos, "no dot segment is left");
        outrider::require(!outrider::is_plain_path(text) || !text.starts_with('/') || *path == text,
                          "a plain path is normal");
    }
    return 0;
}
