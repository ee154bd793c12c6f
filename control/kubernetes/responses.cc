#include "control/kubernetes/responses.h"

#include <utility>

#include <fmt/format.h>

#include "base/json/document.h"
#include "base/json/limits.h"

namespace outrider::kubernetes {

namespace {

constexpr std::size_t kStatusMessageBytesMax = 400;
constexpr int kGone = 410;

// Returns the message of a Status object, as one line of ASCII.
std::string status_message(const nlohmann::json& status) {
    const auto message = status.find("message");
    if (message == status.end() || !message->is_string()) return {};
    std::string out = message->get_ref<const std::string&>().substr(0, kStatusMessageBytesMax);
    std::replace_if(out.begin(), out.end(), [](char c) { return c < ' ' || c > '~'; }, ' ');
    return out;
}

std::string explain_status(const Resource& resource, int code, const nlohmann::json& status) {
    const std::string message = status_message(status);
    std::string out = fmt::format("the API server responded with {}", code);
    if (!message.empty()) out += " (" + message + ")";
    if (code == 401)
        out += ". The pod's token is not valid: the pod or its service account may have been deleted";
    // Suggest a Role only for RBAC errors. Quotas and admission rules also respond with 403, and a Role would
    // not help with those.
    if (code == 403 && (message.empty() || message.find("\" cannot ") != std::string::npos)) {
        out +=
            fmt::format(". Bind the pod's service account to a Role in the namespace {} with this rule: {}",
                        resource.ns, resource.rule());
    }
    return out;
}

}  // namespace

std::string Resource::collection() const {
    return fmt::format("/apis/{}/v1/namespaces/{}/{}", group, ns, plural);
}

std::string Resource::rule() const {
    return fmt::format("{{ apiGroups: [{}], resources: [{}], {}verbs: [{}] }}", group, plural,
                       name.empty() ? "" : "resourceNames: [\"" + name + "\"], ", verbs);
}

Reply decode_reply(const Resource& resource, int status, std::string_view body) {
    nlohmann::json json = json::parse_document(body);
    if (status / 100 != 2) {
        return {.status = status,
                .failure = explain_status(resource, status, json),
                .version_refused =
                    status == 422 && status_message(json).find("resourceVersion") != std::string::npos};
    }

    if (json.is_discarded() && !json::is_within({}, body)) {
        const json::Limits limits;
        return {.failure = fmt::format("the API server's response has more than {} values, or {} levels",
                                       limits.values_max, limits.depth_max)};
    }
    if (!json.is_object()) return {.failure = "the API server's response is not a JSON object"};
    Reply out{.status = status};
    out.body = std::move(json);
    return out;
}

std::optional<std::variant<WatchEvent, WatchEnd>> WatchReader::next(std::string_view& bytes) {
    while (!bytes.empty()) {
        const std::string_view part = bytes.substr(0, bytes.find('\n'));
        if (part.size() > kObjectBytesMax - line_.size())
            return WatchEnd{"the API server sent an event that is larger than 4 MiB"};
        line_ += part;
        bytes.remove_prefix(part.size());
        if (bytes.empty()) break;
        bytes.remove_prefix(1);

        nlohmann::json event = json::parse_document(std::exchange(line_, {}));
        if (!event.is_object() || !event["type"].is_string() || !event["object"].is_object())
            return WatchEnd{"the API server sent an invalid watch event"};

        const std::string type = event["type"];
        nlohmann::json& object = event["object"];
        if (type == "ADDED" || type == "MODIFIED" || type == "DELETED")
            return WatchEvent{type, std::move(object)};
        if (type != "ERROR") continue;
        const int code = object["code"].is_number_integer() ? object["code"].get<int>() : 0;
        return WatchEnd{code == kGone ? "" : explain_status(resource_, code, object)};
    }
    return std::nullopt;
}

}  // namespace outrider::kubernetes
