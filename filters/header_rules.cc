// Applies the route's header rules: remove, then set, then add.
#include "base/cgi_name.h"
#include "base/http/service_field.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

// Drops both the received and the added headers with that name. Received names that differ only in
// punctuation are dropped too, because CGI applications cannot tell them apart. `head` is null for a local
// response.
void drop(http::Head* head, Additions& additions, std::string_view name) {
    if (head != nullptr) {
        for (http::FieldRef& field : head->all()) {
            if (equal_to_cgi(head->name(field), name)) field.dropped = true;
        }
    }
    additions.remove(name);
}

void apply(const config::HeaderRules& rules, http::Head* head, Additions& additions) {
    for (const std::string& name : rules.remove)
        drop(head, additions, name);
    for (const auto& [name, value] : rules.set) {
        drop(head, additions, name);
        additions.add(name, value);
    }
    for (const auto& [name, value] : rules.add)
        additions.add(name, value);
    // Keep the rules from setting this header, which only Outrider may write. In a request, it names the
    // service being called. In a response, it says that the request reached the sidecar of a different
    // service.
    additions.remove(http::kServiceField);
}

class HeaderRulesFilter final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override {
        return !route.request_headers.empty() || !route.response_headers.empty();
    }

    FilterStatus on_request(Context& context) const override {
        const config::HeaderRules& rules = context.route->request_headers;
        if (rules.empty()) return Continue{};
        // The forwarding filter derived X-Forwarded-Port from these two headers. If the rules change either
        // one, drop that port, which may now be wrong.
        if (sets_or_removes(rules, "X-Forwarded-Proto") || sets_or_removes(rules, "X-Forwarded-Host"))
            context.edits.added.remove("X-Forwarded-Port");
        apply(rules, context.request, context.edits.added);
        return Continue{};
    }

    void on_response(Context& context) const override {
        if (context.route != nullptr && !context.route->response_headers.empty()) {
            apply(context.route->response_headers, context.response, context.response_fields);
        }
    }
};

}  // namespace

bool sets_or_removes(const config::HeaderRules& rules, std::string_view name) {
    return std::any_of(rules.remove.begin(), rules.remove.end(),
                       [&](const std::string& removed) { return equal_to_cgi(removed, name); }) ||
           std::any_of(rules.set.begin(), rules.set.end(),
                       [&](const auto& set) { return equal_to_cgi(set.first, name); });
}

std::unique_ptr<const Filter> make_header_rules() {
    return std::make_unique<HeaderRulesFilter>();
}

}  // namespace outrider::filters
