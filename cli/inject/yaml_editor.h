// Changes a YAML or JSON text so that it has other values. It knows nothing of Kubernetes.
//
// Invariants:
//   * Only the text of values that differ changes. Comments, order, quotes and line ends stay.
//   * New text has the style of its place: block, flow or JSON. New keys follow the existing ones.
//   * The result was parsed again, and has exactly the wanted values.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "cli/inject/yaml_reader.h"

namespace outrider::cli {

// `documents` has one value for each document of `text`. Further values become new documents at the end.
// Fails like read_yaml(), and also if anchors or unusual keys leave no way to write a change.
Result<std::string> rewrite_yaml(const std::string& text, const std::vector<Json>& documents,
                                 const Locator& locate = {});

}  // namespace outrider::cli
