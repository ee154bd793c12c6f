// Replaces the ids in a path, so that /orders/7/pay and /orders/8/pay both count as /orders/{id}/pay. Pure.
//
// Only a segment that looks like a word stays. Any other segment may be an id or a secret.
#pragma once

#include <array>
#include <cstddef>
#include <string_view>

namespace outrider::proxy {

inline constexpr std::string_view kFoldedId = "{id}";
// A longer folded path may have lost its end.
inline constexpr std::ptrdiff_t kFoldedBytesMax = 160;

using FoldedPathBuffer = std::array<char, 200>;

// Returns the folded path, which lives in `buffer`. The end of a very long path counts as one id.
std::string_view fold_ids(std::string_view path, FoldedPathBuffer& buffer);

}  // namespace outrider::proxy
