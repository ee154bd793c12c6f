// Applies the route's header rules: remove, then set, then add.
#include "base/cgi_name.h"
#include "base/http/service_field.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

// Also drops names that differ only in punctuation, since CGI applications confuse them with the rule's
// field.
void drop(http::Head* head, Additions& additions, std::string_view name) {
    if (head != nullptr) {
        for (http::FieldRef& f : head->all()) {
            if (equal_to_cgi(head->name(f), name)) f.dropped = true;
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
    // A rule must neither contradict the service that a call names, nor imitate a refusal.
    additions.remove(http::kServiceField);
}

class HeaderRulesFilter final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override {
        return !route.request_headers.empty() || !route.response_headers.empty();
    }
    FilterStatus on_request(Context& c) const override {
        const config::HeaderRules& rules = c.route->request_headers;
        if (rules.empty()) return Continue{};
        // Outrider derived its port from these two fields, so the port could contradict the rules' values.
        if (rules_control(rules, "X-Forwarded-Proto") || rules_control(rules, "X-Forwarded-Host"))
            c.edits.added.remove("X-Forwarded-Port");
        apply(rules, c.request, c.edits.added);
        return Continue{};
    }
    void on_response(Context& c) const override {
        if (c.route != nullptr && !c.route->response_headers.empty()) {
            apply(c.route->response_headers, c.response, c.response_fields);
        }
    }
};

}  // namespace

bool rules_control(const config::HeaderRules& rules, std::string_view name) {
    return std::any_of(rules.remove.begin(), rules.remove.end(),
                       [&](const std::string& removed) { return equal_to_cgi(removed, name); }) ||
           std::any_of(rules.set.begin(), rules.set.end(),
                       [&](const auto& set) { return equal_to_cgi(set.first, name); });
}

std::unique_ptr<const Filter> make_header_rules() {
    return std::make_unique<HeaderRulesFilter>();
}

}  // namespace outrider::filters
