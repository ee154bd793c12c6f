// Reads the input as the query of a request to the admin API.
//
// Properties:
//   * A query is accepted if and only if its parameters are declared, valid and given once.
//   * A handler reads the same values that were checked.
//   * A refusal quotes the query, but stays valid JSON and adds no markup to an HTML page.
#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <sstream>
#include <string>
#include <string_view>

#include "base/bytes.h"
#include "base/check.h"
#include "base/hex.h"
#include "proxy/admin/operation.h"
#include "proxy/pages/html_pages.h"
#include "proxy/reports/admin_reply.h"

namespace {
using namespace outrider;

using Arguments = std::map<std::string, std::string>;

proxy::AdminOperation example_operation() {
    using Type = proxy::QueryParameter::Type;
    return {.method = "POST",
            .path = "/example",
            .summary = "",
            .response = "",
            .parameters = {{"force", Type::kFlag, ""},
                           {"route", Type::kText, ""},
                           {"format", Type::kText, "", {"json", "toml"}}}};
}

// Returns the arguments of example_operation(), or nullopt if the query must be refused. This shares no code
// with the admin API.
std::optional<Arguments> expected_arguments(const std::string& query) {
    Arguments arguments;
    std::istringstream pairs(query);
    for (std::string pair; std::getline(pairs, pair, '&');) {
        if (pair.empty()) continue;
        if (pair == "force") pair = "force=1";
        const bool valid = pair == "force=1" || pair == "force=0" || pair == "force=true" ||
                           pair == "force=false" || pair == "format=" || pair == "format=json" ||
                           pair == "format=toml" || pair.starts_with("route=");
        if (!valid) return std::nullopt;
        const std::size_t equals = pair.find('=');
        if (!arguments.emplace(pair.substr(0, equals), pair.substr(equals + 1)).second) return std::nullopt;
    }
    return arguments;
}

std::ptrdiff_t tags_in_page(const proxy::AdminReply& reply) {
    proxy::AdminRequest request{};
    request.path = "/example";
    request.accept = "text/html";
    const std::string html = proxy::as_html(request, reply).body;
    return std::count(html.begin(), html.end(), '<');
}

void check_refusal(std::string_view reason) {
    const proxy::AdminReply reply = proxy::admin_problem(400, reason);
    require(proxy::Json::accept(reply.body), "a refusal is valid JSON");
    require(tags_in_page(reply) == tags_in_page(proxy::admin_problem(400, "")), "a query adds no markup");
}

void check_escapes(std::string_view input) {
    if (const auto decoded = percent_decoded(input)) {
        const auto escapes = static_cast<std::size_t>(std::count(input.begin(), input.end(), '%'));
        require(decoded->size() + 2 * escapes == input.size(), "each escape becomes one byte");
    }
    std::string query = "route=";
    for (const char c : input) {
        const auto byte = static_cast<unsigned char>(c);
        query += {'%', kHexUpper[byte >> 4], kHexLower[byte & 15]};
    }
    require(percent_decoded(proxy::query_parameter(query, "route")) == input, "an escaped value reads back");
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    const std::string query(data, data + size);
    check_escapes(query);

    const Result<void> checked = proxy::check_arguments(example_operation(), query, "");
    std::optional<Arguments> expected = expected_arguments(query);
    require(checked.ok() == expected.has_value(), "exactly the valid queries are accepted");
    if (!expected) {
        check_refusal(checked.error().message);
        return 0;
    }

    Arguments& arguments = *expected;
    for (const char* const name : {"force", "route", "format"})
        require(proxy::query_parameter(query, name) == arguments[name], "a handler reads the checked value");
    require(proxy::query_flag(query, "force") == (arguments["force"] == "1" || arguments["force"] == "true"),
            "a flag is set only on request");
    return 0;
}
