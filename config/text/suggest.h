// Finds the nearest known word to a mistyped one, for "did you mean".
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

namespace outrider::config {

// Computes the optimal string alignment distance (Damerau 1964), in which swapping two neighbours is one
// edit. Words longer than 64 bytes count as infinitely far.
std::size_t edit_distance(std::string_view a, std::string_view b);

// did_you_mean() compares at most this many words: the first ones of similar length.
inline constexpr std::size_t kComparedMax = 200;

// Returns " (did you mean 'listen'?)" or "". A known word is suggested if it is similar, begins with `word`,
// or is outrider's name for another proxy's key. Similar means edits in at most a third of the letters, and
// at most 3. Letter case and '-' for '_' are ignored.
std::string did_you_mean(std::string_view word, const std::vector<std::string>& known);

}  // namespace outrider::config
