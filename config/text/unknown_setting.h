// Chooses the hint for a setting that its table does not have.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "config/text/reader.h"

namespace outrider::config {

// Returns the text that follows "unknown key". `path` is the table's dotted path, and `known` lists its
// settings. `index` is null unless the file configures a sidecar, because only a sidecar's settings have
// topics (setting_topics.h).
//
// A hint that is only a guess also lists the table's settings, so that a wrong guess is not a dead end.
std::string unknown_setting_hint(std::string_view path, std::string_view key,
                                 const std::vector<std::string>& known, const KeyIndex* index);

}  // namespace outrider::config
