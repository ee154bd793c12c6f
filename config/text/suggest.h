// Finds the nearest known word to a mistyped one, for "did you mean".
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

namespace outrider::config {

// Returns the optimal string alignment distance (Damerau 1964), in which swapping two adjacent letters is one
// edit. Returns SIZE_MAX if a word is longer than 64 bytes.
std::size_t edit_distance(std::string_view a, std::string_view b);

// These two compare names by their words, so that `maxRetries`, `maxretry` and `max_retries` are the same.
// has_words() returns whether the words of `part` occur in `name`, adjacent and in order.
bool same_words(std::string_view a, std::string_view b);
bool has_words(std::string_view name, std::string_view part);

// Returns the word of `known` that is Outrider's name for what others call `word`, or null.
const std::string* find_synonym(std::string_view word, const std::vector<std::string>& known);

// did_you_mean() compares at most this many words: the first ones of similar length.
inline constexpr std::size_t kComparedMax = 200;

// Returns a text to append to an error, such as " (did you mean 'listen'?)", or "" without a suggestion. A
// word of `known` is suggested if it is similar to `word`, begins with `word`, or is outrider's name for what
// other proxies call `word`. Similar words differ in at most a third of their letters, and in at most three.
// Letter case is ignored, and '-' equals '_'.
std::string did_you_mean(std::string_view word, const std::vector<std::string>& known);

}  // namespace outrider::config
