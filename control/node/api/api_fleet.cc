// Serves the overview of all services and sidecars (the fleet): as a web page at / and /fleet, and as JSON at
// /fleet.json. Only clients on loopback may see it.
#include <optional>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "control/node/api/fleet_builder.h"
#include "control/node/api/handlers.h"
#include "control/page/local_client.h"

namespace outrider::node {
namespace {

constexpr std::size_t kFleetQueryBytesMax = 2048;

// Returns nothing for a query that is too long or wrongly encoded.
std::optional<FleetBuilder::Query> fleet_query(const http::RequestHead& head) {
    FleetBuilder::Query out;
    out.json = head.path() == "/fleet.json";
    bool valid = head.query().size() <= kFleetQueryBytesMax;
    http::for_each_parameter(head.query(), [&](std::string_view name, std::optional<std::string_view> value) {
        if (name != "prefix" && name != "service") return true;
        const std::optional<std::string> text = percent_decoded(value.value_or(""));
        valid = valid && text;
        std::string& parameter = name == "prefix" ? out.prefix : out.service;
        parameter = text.value_or("");
        return true;
    });
    return valid ? std::optional(out) : std::nullopt;
}

class FleetCall final : public ApiCall {
  public:
    using ApiCall::ApiCall;

  private:
    void on_request() override {
        const http::RequestHead& head = client_.request();
        std::vector<page::NamedField> fields;
        for (const http::FieldRef& field : head.all())
            fields.emplace_back(head.name(field), head.value(field));
        const std::string_view refusal =
            page::local_client_refusal(client_.peer_ip(), head.authority(), fields);
        if (!refusal.empty()) {
            respond({403, kPlainText, std::string(refusal) + "\n"});
            return;
        }

        const std::optional<FleetBuilder::Query> query = fleet_query(head);
        if (!query) {
            respond({400, kPlainText, "?prefix or ?service is too long or incorrectly encoded\n"});
            return;
        }

        const auto done = [this, json = query->json](const page::Document& document) {
            send(document, json);
        };
        if (!server_.fleet().build(*query, active_flag(), done)) refuse(api::kTooManyRequests);
    }
    void on_request_body(std::span<const std::string_view>) override {}
    void on_request_end(std::span<const http::Field>) override {}

    void send(const page::Document& document, bool json) {
        if (!reserve(document.html.size())) {
            refuse(api::kTooManyRequests);
            return;
        }
        if (!deactivate()) return;

        constexpr std::size_t kFixedFieldsBytes = 256;
        const std::size_t fields_bytes = document.content_policy.size() + kFixedFieldsBytes;
        client_.respond(200, document.html, fields_bytes, [&](http::HeadWriter& out) {
            out.field("Content-Type", json ? "application/json" : "text/html; charset=utf-8");
            out.field("Content-Security-Policy", document.content_policy);
            out.field("Cache-Control", "no-store");
            out.field("X-Content-Type-Options", "nosniff");
        });
    }
};

}  // namespace

bool is_fleet_request(const http::RequestHead& head) {
    const bool reads = head.method == http::Method::kGet || head.method == http::Method::kHead;
    return reads && (head.path() == "/" || head.path() == "/fleet" || head.path() == "/fleet.json");
}

ApiCall* new_fleet_call(CallSetup setup) {
    return new FleetCall(std::move(setup));
}

}  // namespace outrider::node
