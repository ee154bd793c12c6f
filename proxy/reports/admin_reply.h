// Declares the admin API's request and reply, and the helpers that read the one and build the other.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include <nlohmann/json.hpp>

#include "base/rfc3339.h"
#include "base/time.h"

namespace outrider::proxy {

using Json = nlohmann::ordered_json;

struct AdminReply {
    int status = 200;
    std::string content_type = "application/json";
    std::string body{};
    std::string allow{};  // a 405's Allow header

    // This is the Content-Security-Policy. If it is empty, a default applies that forbids scripts and
    // frames.
    std::string content_policy{};

    // If this is set, it is sent instead of `body`. Many scrapes share this text (base/http/metrics_page.h).
    std::string_view metrics_page{};
};

struct AdminRequest {
    std::string method;
    std::string path;
    std::string query;
    std::string accept;

    // Holds the segments of the path that stand for the {names} of its row in Admin::routes().
    std::vector<std::string> parameters{};

    std::string body{};

    // This is true if the request meets the rules in proxy/admin/admin.h, and so may change something.
    bool from_operator = false;

    // This is true if a page that this request has loaded could make changes.
    bool page_may_change = false;

    // The sidecar's name, for the title of a page.
    std::string node{};
};

// Builds a reply with indented JSON. Invalid UTF-8 in a string is replaced.
AdminReply json_reply(const Json& json, int status = 200);

// Builds an error reply of the type application/problem+json (RFC 9457), with further members.
AdminReply admin_problem(int status, std::string_view detail, const Json& extensions = Json::object());

AdminReply text_reply(int status, std::string body);

// Returns the value of the first parameter with this name, without percent-decoding. Returns "1" for a
// parameter without a value, and an empty string for a missing one.
std::string query_parameter(std::string_view query, std::string_view name);

// Returns true if the request's Accept header names text/html.
bool wants_html(const AdminRequest& request);

}  // namespace outrider::proxy
