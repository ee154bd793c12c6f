// Parses a JSON text into a document that owns its values. Code that runs for each request uses reader.h.
//
// The library's parser is a large template. Wrapping it in this function means that it is compiled only once,
// and with full optimization even if the caller is built without it.
#pragma once

#include <string_view>

#include <nlohmann/json.hpp>

namespace outrider::json {

// Never throws. If the text is invalid or exceeds the default Limits (limits.h), the result has no fields,
// and its is_discarded() returns true.
nlohmann::json parse_document(std::string_view text);

}  // namespace outrider::json
