// Formats a value as YAML, the way people write manifests. Lines end with \n; the last one has no line end.
#pragma once

#include <string>

#include "cli/inject/value.h"

namespace outrider::cli {

// Returns one line, such as `{ name: app, ports: [80] }`.
std::string flow_yaml(const Json& value);

// Works like flow_yaml(), for a place outside of brackets and braces, where fewer texts need quotes.
std::string block_scalar(const Json& value);

// These return one entry of a map, or one item of a list, in block style and without indentation.
std::string block_entry(const std::string& key, const Json& value);
std::string block_item(const Json& value);

// Returns a whole map or list in block style, without indentation.
std::string block_yaml(const Json& value);

// Puts `line_start`, a line end with indentation, in place of each \n. Empty lines get no indentation.
std::string indented(const std::string& text, const std::string& line_start);

}  // namespace outrider::cli
