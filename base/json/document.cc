#include "base/json/document.h"

#include "base/json/limits.h"

namespace outrider::json {

nlohmann::json parse_document(std::string_view text) {
    if (!is_within(Limits{}, text)) return nlohmann::json::value_t::discarded;
    return nlohmann::json::parse(text, nullptr, /*allow_exceptions=*/false);
}

}  // namespace outrider::json
