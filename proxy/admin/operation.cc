#include "proxy/admin/operation.h"

#include <algorithm>
#include <optional>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/contains.h"
#include "base/http/message.h"
#include "proxy/reports/admin_reply.h"

namespace outrider::proxy {

namespace {

Error unknown_parameter(const AdminOperation& operation, std::string_view name) {
    std::vector<std::string_view> names;
    for (const QueryParameter& parameter : operation.parameters)
        names.push_back(parameter.name);
    return Error{fmt::format("unknown parameter ?{}; this path takes {}{}", name,
                             names.empty() ? "none" : "only ?", fmt::join(names, ", ?"))};
}

Result<void> check_parameter(const QueryParameter& parameter, std::optional<std::string_view> value) {
    if (parameter.type == QueryParameter::Type::kFlag) {
        if (!value || value == "true" || value == "false" || value == "1" || value == "0") return {};
        return Error{fmt::format("?{} takes true or false", parameter.name)};
    }
    if (!value) return Error{fmt::format("?{}= needs a value", parameter.name)};
    if (value->empty() || parameter.choices.empty() || contains(parameter.choices, *value)) return {};
    return Error{fmt::format("?{} takes {}", parameter.name, fmt::join(parameter.choices, " or "))};
}

Json component(std::string_view kind, std::string_view name) {
    return {{"$ref", fmt::format("#/components/{}/{}", kind, name)}};
}

Json parameters_json(const AdminOperation& operation) {
    Json out = Json::array();
    const std::string_view path = operation.path;
    for (std::size_t at = path.find('{'); at != std::string_view::npos; at = path.find('{', at + 1))
        out.push_back(component("parameters", path.substr(at + 1, path.find('}', at) - at - 1)));
    for (const QueryParameter& parameter : operation.parameters) {
        Json schema = {{"type", parameter.type == QueryParameter::Type::kFlag ? "boolean" : "string"}};
        if (!parameter.choices.empty()) schema["enum"] = parameter.choices;
        out.push_back({{"name", parameter.name},
                       {"in", "query"},
                       {"required", parameter.type == QueryParameter::Type::kRequired},
                       {"description", parameter.description},
                       {"schema", schema}});
    }
    if (operation.method == "POST") out.push_back(component("parameters", "Outrider-Admin"));
    return out;
}

Json operation_json(const AdminOperation& operation) {
    Json out = {{"summary", operation.summary}, {"parameters", parameters_json(operation)}};
    if (!operation.body.empty()) out["requestBody"] = component("requestBodies", operation.body);
    out["responses"]["200"] = component("responses", operation.response);
    if (operation.is_probe) out["responses"]["503"] = component("responses", operation.response);
    out["responses"]["default"] = component("responses", "Problem");
    return out;
}

}  // namespace

Result<void> check_arguments(const AdminOperation& operation, std::string_view query, std::string_view body) {
    if (!body.empty() && operation.body.empty())
        return Error{"this path takes no body; put parameters in the query string"};

    Result<void> result;
    std::vector<std::string_view> seen;
    http::for_each_parameter(query, [&](std::string_view name, std::optional<std::string_view> value) {
        if (name.empty() && !value) return true;
        const auto declared = std::ranges::find(operation.parameters, name, &QueryParameter::name);
        if (declared == operation.parameters.end()) {
            result = unknown_parameter(operation, name);
        } else if (contains(seen, name)) {
            result = Error{fmt::format("?{} is given twice", name)};
        } else {
            result = check_parameter(*declared, value);
        }
        seen.push_back(name);
        return static_cast<bool>(result);
    });
    return result;
}

bool query_flag(std::string_view query, std::string_view name) {
    const std::string value = query_parameter(query, name);
    return value == "1" || value == "true";
}

std::string openapi_document(std::span<const AdminOperation> operations) {
    Json out = {{"openapi", "3.1.0"}};
    out["info"] = {{"title", "Outrider sidecar admin API"},
                   {"version", OUTRIDER_VERSION},
                   {"description",
                    "A POST with an undeclared parameter or body gets 400 and changes nothing. Responses may "
                    "have additional fields, which are meant for the admin UI and may change."}};
    out["servers"][0]["url"] = "http://127.0.0.1:9901";
    for (const AdminOperation& operation : operations)
        out["paths"][std::string(operation.path)][operation.method == "GET" ? "get" : "post"] =
            operation_json(operation);
    out["components"] = Json::parse(kOpenApiComponents);
    return json_reply(out).body;
}

}  // namespace outrider::proxy
