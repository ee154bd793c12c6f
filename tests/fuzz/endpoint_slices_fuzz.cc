// Reads each line as JSON: as a list of EndpointSlices if it has items, and otherwise as a watch event.
#include <sstream>

#include <nlohmann/json.hpp>

#include "base/address.h"
#include "base/check.h"
#include "config/text/syntax.h"
#include "proxy/kubernetes/endpoint_slices.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    kubernetes::EndpointSlices all[] = {
        kubernetes::EndpointSlices({"ledger", "", "http", 0}, /*prefer_ipv6=*/false),
        kubernetes::EndpointSlices({"ledger", "", "", 8080}, /*prefer_ipv6=*/true)};
    std::istringstream lines(std::string(reinterpret_cast<const char*>(data), size));
    for (std::string line; std::getline(lines, line);) {
        const auto value = nlohmann::json::parse(line, nullptr, /*allow_exceptions=*/false);
        for (kubernetes::EndpointSlices& slices : all) {
            if (value.contains("items")) {
                slices.replace(value);
            } else {
                slices.apply(value.contains("deleted") ? "DELETED" : "MODIFIED", value);
            }
            const auto merged = slices.merge();
            require(!merged.addresses.empty() || !merged.problem.empty(), "an empty result has a reason");
            require(merged.problem.find('\n') == std::string::npos, "a problem is one line");
            require(slices.merge().addresses == merged.addresses, "a second merge gives the same addresses");
            for (const std::string& text : merged.addresses) {
                const auto address = config::parse_host_port(text);
                require(address && is_ip_literal(address->host), "an address is ip:port");
            }
        }
    }
    return 0;
}
