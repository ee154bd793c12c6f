#include "control/page/foreign_page.h"

#include "base/bytes.h"

namespace outrider::page {

bool is_for_foreign_page(const RequestOrigin& request) {
    bool browser = false;
    for (const auto& [name, value] : request.fields) {
        if (iequals(name, "Origin")) {
            const std::size_t scheme = value.find("://");
            if (scheme == std::string_view::npos || !iequals(value.substr(scheme + 3), request.authority))
                return true;
            browser = true;
        } else if (iequals(name, "Sec-Fetch-Site")) {
            if (value != "same-origin" && value != "none") return true;
            browser = true;
        } else if (iequals(name, "User-Agent") && value.starts_with("Mozilla/")) {
            // Such a User-Agent usually means a browser. Uptime monitors and PowerShell send one too, so
            // health probes and PowerShell are exempt.
            browser |= !request.probe && value.find("PowerShell/") == std::string_view::npos;
        }
    }
    return browser && !request.host_trusted;
}

}  // namespace outrider::page
