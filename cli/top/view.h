// Lays out a sidecar's /overview as lines for `outrider top`. Pure.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"

namespace outrider::cli {

// Says how a line is coloured.
enum class Tone : unsigned char { kPlain, kHeading, kSoft, kGood, kWarning, kBad };

struct ScreenLine {
    std::string text;
    Tone tone = Tone::kPlain;
};

// The lines contain no control characters. With `columns`, the chart and the tables take that width, and
// longer lines are wrapped. An older sidecar's overview has fewer parts. Any other JSON is an error.
Result<std::vector<ScreenLine>> overview_lines(std::string_view json, std::optional<std::size_t> columns);

// Makes any lines printable, and wraps them likewise.
std::vector<ScreenLine> fit_lines(const std::vector<ScreenLine>& lines, std::optional<std::size_t> columns);

}  // namespace outrider::cli
