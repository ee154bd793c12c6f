#include "control/page/foreign_page.h"

#include "base/bytes.h"

namespace outrider::page {

bool is_for_foreign_page(const Visit& visit) {
    bool has_origin = false;
    bool browser = false;
    for (const auto& [name, value] : visit.fields) {
        if (iequals(name, "Origin")) {
            const std::size_t scheme = value.find("://");
            if (scheme == std::string_view::npos || !iequals(value.substr(scheme + 3), visit.authority))
                return true;
            has_origin = true;
        } else if (iequals(name, "Sec-Fetch-Site")) {
            if (value != "same-origin" && value != "none") return true;
            browser = true;
        } else if (iequals(name, "User-Agent") && value.starts_with("Mozilla/")) {
            // Uptime monitors and PowerShell call themselves Mozilla too.
            browser |= !visit.probe && value.find("PowerShell/") == std::string_view::npos;
        }
    }
    if (visit.own_name) return false;
    // WebSocket libraries repeat their URL as the Origin, and no page can change a WebSocket's User-Agent.
    // A public name that leads to loopback is the mark of rebinding, so there a library is refused too.
    const bool rebound = visit.from_loopback && visit.authority.find('.') != std::string_view::npos;
    return browser || (has_origin && (!visit.websocket || rebound));
}

}  // namespace outrider::page
