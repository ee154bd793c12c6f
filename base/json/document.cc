#include "base/json/document.h"

namespace outrider::json {

nlohmann::json parse_document(std::string_view text) {
    return nlohmann::json::parse(text, nullptr, /*allow_exceptions=*/false);
}

}  // namespace outrider::json
