#include "proxy/reports/admin_reply.h"

#include <optional>

#include "base/http/message.h"

namespace outrider::proxy {

AdminReply json_reply(const Json& json, int status) {
    const std::string text = json.dump(2, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace);
    return {.status = status, .content_type = "application/json", .body = text + "\n"};
}

AdminReply admin_problem(int status, std::string_view detail, const Json& extensions) {
    Json problem = {{"type", "about:blank"},
                    {"title", http::reason_phrase(status)},
                    {"status", status},
                    {"detail", detail}};
    problem.update(extensions);
    return {.status = status,
            .content_type = "application/problem+json",
            .body = problem.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace) + "\n"};
}

AdminReply text_reply(int status, std::string body) {
    return {.status = status, .content_type = "text/plain; charset=utf-8", .body = std::move(body)};
}

std::string query_parameter(std::string_view query, std::string_view name) {
    std::optional<std::string> found;
    http::for_each_parameter(query, [&](std::string_view each, std::optional<std::string_view> value) {
        if (each == name) found = value.value_or("1");
        return !found;
    });
    return found.value_or("");
}

bool wants_html(const AdminRequest& request) {
    return request.accept.find("text/html") != std::string::npos;
}

}  // namespace outrider::proxy
