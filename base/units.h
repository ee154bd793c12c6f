// Parses and formats durations and sizes as people write them in the configuration.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/time.h"

namespace outrider {

// A count of bytes has its own type, so that it cannot be swapped with another number by mistake.
struct Bytes {
    std::uint64_t value = 0;
    friend constexpr auto operator<=>(const Bytes&, const Bytes&) = default;
};

// Parses a duration from 0 to 10 years, such as "250ms" or "1.5s". The units are ns, us, ms, s, m, h and d;
// only "0" needs none. A fraction has at most five digits. An error quotes the text and gives examples.
Result<Duration> parse_duration(std::string_view text);

// Parses a size from 0 to 2^62 bytes in the same way, such as "512B" or "1.5MiB". KiB, MiB, GiB and TiB are
// powers of 1024, and KB, MB, GB and TB are powers of 1000. A fraction of a byte is an error.
Result<Bytes> parse_bytes(std::string_view text);

// These two use the largest unit that gives a whole number, as in "1500ms" and "64KiB". The parsers above
// read the result back exactly. The duration must not be negative.
std::string to_string(Duration d);
std::string to_string(Bytes b);

// Writes a duration for people, as in "5 hours". It uses the largest unit that fits twice, and rounds down. A
// negative duration is "0 seconds".
std::string rough_duration(std::chrono::seconds duration);

// Writes 3200 as "3,200".
std::string with_commas(std::uint64_t number);

}  // namespace outrider
