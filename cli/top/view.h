// Lays out a sidecar's /overview as lines for `outrider top`. Pure.
#pragma once

#include <cstddef>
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

// Returns the lines for `json`, the body of GET /overview. The lines contain no control characters.
//
// `columns` is the terminal's width, at which longer lines are wrapped. Parts that the sidecar does not
// report are left out. A body that is no overview is an error.
Result<std::vector<ScreenLine>> overview_lines(std::string_view json, std::size_t columns);

// Escapes the control characters in `lines`, and wraps the lines at `columns`.
std::vector<ScreenLine> fit_lines(const std::vector<ScreenLine>& lines, std::size_t columns);

}  // namespace outrider::cli
