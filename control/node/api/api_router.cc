// Selects a request's transport and handler from its request line and headers, and serves the plain HTTP
// endpoints: /health, /metrics and so on.
//
// A pipelined request is routed as soon as its headers arrive, possibly before the earlier requests
// have finished. Routing must therefore not read the node's state, and a handler must not do so
// before on_request().
#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/metrics/exposition.h"
#include "control/node/api/handlers.h"
#include "control/page/foreign_page.h"

namespace outrider::node {
namespace {

using Page = api::HttpResponse (*)(ApiServer&, const http::RequestHead&);

api::HttpResponse health_page(ApiServer& server, const http::RequestHead&) {
    if (server.healthy()) return {200, "application/json", R"({"health":"true"})"};
    return {503, "application/json", R"({"health":"false"})"};
}

api::HttpResponse ready_page(ApiServer& server, const http::RequestHead&) {
    if (const std::string obstacle = server.obstacle(); !obstacle.empty())
        return {503, kPlainText, obstacle + "\n"};
    return {200, kPlainText, "ready\n"};
}

api::HttpResponse live_page(ApiServer&, const http::RequestHead&) {
    return {200, kPlainText, "live\n"};
}

api::HttpResponse certificates_page(ApiServer& server, const http::RequestHead&) {
    return {200, "application/json", server.certificates().json()};
}

api::HttpResponse version_page(ApiServer& server, const http::RequestHead&) {
    const api::Status status = server.status();
    return {200, "application/json",
            R"({"etcdserver":")" + status.version + R"(","etcdcluster":"3.5.0","outrider":")" +
                status.outrider_version + "\"}"};
}

api::HttpResponse metrics_page(ApiServer& server, const http::RequestHead& head) {
    const Exposition format = negotiate(head.value_of(http::FieldId::kAccept));
    const std::string_view text = server.metrics_page().text(server.metrics(), format.format);
    return {200, format.content_type, std::string(text)};
}

// Returns null if the request is not for a page.
Page find_page(const http::RequestHead& head) {
    static constexpr std::pair<std::string_view, Page> kPages[] = {
        {"/health", health_page},   {"/ready", ready_page},     {"/live", live_page},
        {"/version", version_page}, {"/metrics", metrics_page}, {"/certificates", certificates_page}};
    if (head.method == http::Method::kPost) return nullptr;
    for (const auto& [path, page] : kPages) {
        if (path == head.path()) return page;
    }
    return nullptr;
}

// Responds with a page or a fixed refusal, and ignores the body.
class ImmediateCall final : public ApiCall {
  public:
    ImmediateCall(CallSetup setup, Page page) : ApiCall(std::move(setup)), page_(page) {}
    ImmediateCall(CallSetup setup, api::HttpResponse refusal)
        : ApiCall(std::move(setup)), refusal_(std::move(refusal)) {}

  private:
    void on_request() override {
        respond(page_ != nullptr ? page_(server_, client_.request()) : std::move(refusal_));
    }
    void on_request_body(std::span<const std::string_view>) override {}
    void on_request_end(std::span<const http::Field>) override {}

    const Page page_ = nullptr;
    api::HttpResponse refusal_;
};

// Returns true if the host is an IP address, localhost or a configured name. A DNS rebinding attack cannot
// pass this check, because its requests carry the attacker's own domain name.
bool is_own_name(const config::ControlSettings& settings, std::string_view authority) {
    if (authority.starts_with('[')) return true;  // an IPv6 address
    const std::string_view host = authority.substr(0, authority.find(':'));
    return host.find_first_not_of("0123456789.") == std::string_view::npos || iequals(host, "localhost") ||
           iequals(host, settings.name) ||
           (settings.api_address && iequals(host, settings.api_address->host)) ||
           std::ranges::any_of(settings.peers,
                               [&](const auto& peer) { return iequals(host, peer.second.host); });
}

bool is_for_foreign_page(const config::ControlSettings& settings, const http::ServerStream& client) {
    const http::RequestHead& head = client.request();
    std::vector<page::NamedField> fields;
    fields.reserve(head.all().size());
    for (const http::FieldRef& field : head.all())
        fields.emplace_back(head.name(field), head.value(field));
    const Page wanted = find_page(head);
    return page::is_for_foreign_page(
        {.authority = head.authority(),
         .fields = fields,
         .host_trusted = client.transport().secured() || is_own_name(settings, head.authority()),
         .probe = wanted == health_page || wanted == ready_page || wanted == live_page});
}

ApiCall* new_call(CallSetup setup) {
    switch (setup.call) {
        case api::Call::kRange:
            return new_range_call(std::move(setup));
        case api::Call::kWatch:
            return new_watch_call(std::move(setup));
        case api::Call::kLeaseKeepAlive:
            return new_keep_alive_call(std::move(setup));
        case api::Call::kLock:
        case api::Call::kCampaign:
            return new_campaign_call(std::move(setup));
        case api::Call::kObserve:
            return new_observe_call(std::move(setup));
        case api::Call::kSnapshot:
            return new_backup_call(std::move(setup));
        case api::Call::kMemberAdd:
        case api::Call::kMemberRemove:
        case api::Call::kMemberUpdate:
        case api::Call::kMemberPromote:
            return new_member_call(std::move(setup));
        case api::Call::kMoveLeader:
            return new_move_leader_call(std::move(setup));
        default:
            return new_unary_call(std::move(setup));
    }
}

}  // namespace

ApiCall* route_request(ApiServer& server, http::ServerStream& client, bool pages_only) {
    const http::RequestHead& head = client.request();
    const auto setup_with = [&](auto make_transport, api::Call call = {}) {
        return CallSetup{server, client, make_transport(server.loop(), client), call};
    };

    // The fleet page skips the cross-origin check below, because it has a stricter check of its own
    // (control/page/local_client.h).
    if (is_fleet_request(head)) return new_fleet_call(setup_with(json_transport));

    const bool is_grpc = grpc::is_content_type(head.value_of("content-type"));
    const auto transport = is_grpc ? grpc_transport : json_transport;
    if (is_for_foreign_page(server.settings(), client)) {
        return new ImmediateCall(setup_with(transport),
                                 api::refuse(api::Code::kPermissionDenied,
                                             "the control plane rejects cross-origin requests; in a browser, "
                                             "use its IP address or localhost"));
    }

    if (const Page page = find_page(head)) return new ImmediateCall(setup_with(json_transport), page);
    if (pages_only) {
        return new ImmediateCall(
            setup_with(json_transport),
            {404, kPlainText, "this port serves only /health /ready /live /version /metrics and /fleet\n"});
    }

    const auto find_call = is_grpc ? api::find_grpc_call : api::find_call;
    const auto found = find_call(head.method_text(), head.path());
    if (const auto* refusal = std::get_if<api::HttpResponse>(&found))
        return new ImmediateCall(setup_with(transport), *refusal);
    return new_call(setup_with(transport, std::get<api::Call>(found)));
}

}  // namespace outrider::node
