#include "proxy/admin/admin.h"

#include <algorithm>
#include <cerrno>
#include <optional>
#include <utility>
#include <variant>

#include <sys/stat.h>

#include "base/bytes.h"
#include "base/callback_scope.h"
#include "base/cgi_name.h"
#include "base/log.h"
#include "proxy/admin/admin_reply.h"
#include "proxy/admin/overview.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {
using namespace std::chrono_literals;

constexpr Duration kAdminIdleTimeout = 60s;
constexpr std::uint64_t kBodyMax = 64 * 1024;
// This is room for the names of a reply's fields, and for its constant fields.
constexpr std::size_t kFixedAdminFieldBytes = 256;

}  // namespace

// ---- connections ----

// Reads one admin request, and sends its reply. The loop frees the object after its stream has closed.
class Admin::AdminExchange final : public http::RequestHandler, private uv::DeferredDeletable {
  public:
    AdminExchange(Admin& admin, http::ServerStream& client, Pages pages)
        : admin_(admin), client_(client), pages_(pages) {}

  private:
    void on_request() override {
        if (client_.request_complete()) {
            dispatch();
        } else if (client_.request().content_length > kBodyMax) {
            send(admin_problem(413, "the body is too large for an admin request"));
        } else {
            client_.send_continue();
        }
    }

    void on_request_body(std::span<const std::string_view> pieces) override {
        if (client_.response_started()) return;
        if (client_.request_bytes() > kBodyMax) {
            send(admin_problem(413, "the body is too large for an admin request"));
            return;
        }
        for (const std::string_view piece : pieces)
            body_ += piece;
    }

    void on_request_end(std::span<const http::Field>) override {
        if (!client_.response_started()) dispatch();
    }

    void on_bad_request(int status, const char* reason) override {
        if (client_.response_started()) {
            client_.abort();
        } else {
            send(admin_problem(status, reason));
        }
    }

    void on_aborted(http::AbortReason) override { replies_.cancel(); }
    void on_closed() override {
        replies_.cancel();
        admin_.server_.loop().defer_delete(*this);
    }

    // This search includes hop-by-hop fields, so a client cannot hide its Origin with `Connection: Origin`.
    bool has_field(std::string_view name) const {
        for (const http::FieldRef& field : client_.request().all()) {
            if (iequals(client_.request().name(field), name)) return true;
        }
        return false;
    }

    bool from_operator() const {
        if (has_field("Origin") || has_field("Via")) return false;
        const std::string_view ip = client_.peer_ip();
        // No URL leads to a Unix socket, and the file's permissions have admitted its client.
        if (ip == "unix:") return true;
        const http::RequestHead& head = client_.request();
        const auto forwards = [&](const http::FieldRef& field) {
            return http::is_forwarding_field(cgi_name(head.name(field)));
        };
        return (ip.starts_with("127.") || ip == "::1") && head.value_of("Outrider-Admin") == "1" &&
               std::ranges::none_of(head.all(), forwards);
    }

    bool has_own_host() const {
        if (pages_ != Pages::kAll) return true;
        for (const http::FieldRef& field : client_.request().all()) {
            if (field.id == http::FieldId::kHost && !admin_.is_own_name(client_.request().value(field)))
                return false;
        }
        return admin_.is_own_name(client_.request().authority());
    }

    void dispatch() {
        if (!has_own_host()) {
            send(admin_problem(
                403,
                "the Host field must be an IP address, localhost, or the node's name or address: "
                "other names are refused, to prevent DNS rebinding"));
            return;
        }

        const http::RequestHead& head = client_.request();
        const AdminRequest admin_request{.method = std::string(head.method_text()),
                                         .path = std::string(head.path()),
                                         .query = std::string(head.query()),
                                         .accept = std::string(head.value_of(http::FieldId::kAccept)),
                                         .body = std::move(body_),
                                         .from_operator = from_operator()};
        if (pages_ == Pages::kProbes && admin_request.path != "/ready" && admin_request.path != "/live") {
            send(text_reply(404, "this port serves only /ready and /live\n"));
            return;
        }
        admin_.handle(admin_request, /*status_only=*/pages_ != Pages::kAll,
                      replies_.wrap([this](const AdminReply& reply) { send(reply); }));
    }

    void send(const AdminReply& reply) {
        const std::size_t field_bytes = reply.content_type.size() + reply.allow.size() +
                                        reply.content_policy.size() + kFixedAdminFieldBytes;
        client_.respond(reply.status, reply.body, field_bytes, [&](http::HeadWriter& out) {
            out.field("Content-Type", reply.content_type);
            if (!reply.allow.empty()) out.field("Allow", reply.allow);
            out.field("Content-Security-Policy", reply.content_policy.empty()
                                                     ? "default-src 'none'; style-src 'unsafe-inline'"
                                                     : std::string_view(reply.content_policy));
            // The commands `ready` and `drain` recognise outrider by the Server field.
            out.text(
                "Server: outrider\r\nCache-Control: no-store\r\n"
                "X-Content-Type-Options: nosniff\r\n");
        });
    }

    Admin& admin_;
    http::ServerStream& client_;
    const Pages pages_;
    std::string body_;
    CallbackScope replies_;
};

class Admin::Port final : public http2::Server {
  public:
    Port(Admin& admin, Pages pages)
        : http2::Server(admin.server_.loop(),
                        pages != Pages::kAll ? http2::page_limits() : http2::page_limits(kAdminIdleTimeout),
                        {.connections_max = http2::kPageConnectionsMax, .files = admin.server_.open_files()}),
          admin_(admin),
          pages_(pages) {}
    ~Port() override { kill(); }

  private:
    http::RequestHandler& new_handler(http::AcceptedConnection& connection,
                                      http::ServerStream& stream) override {
        mark_used(connection);
        return *new AdminExchange(admin_, stream, pages_);
    }

    Admin& admin_;
    const Pages pages_;
};

Admin::Admin(Server& server) : server_(server), overview_(std::make_unique<Overview>(server)) {}

Admin::~Admin() = default;

Result<void> Admin::listen(const config::AdminSettings& settings) {
    const auto open = [&](const config::HostPort& where, Pages pages) -> Result<void> {
        const auto address = uv::SocketAddress::to_listen(where.host, where.port);
        if (!address) return address.error().with_context("admin");
        auto port = std::make_unique<Port>(*this, pages);
        const uv::InheritedSocket* const inherited = server_.inherited_sockets().find(*address);
        const Result<void> ok = inherited != nullptr
                                    ? port->listen_inherited(inherited->fd, uv::Descriptors::kReserved)
                                    : port->listen(*address, uv::Descriptors::kReserved);
        if (!ok) return ok.error().with_context("admin");
        ports_.push_back(std::move(port));
        return {};
    };

    host_ = settings.listen.host;
    if (auto ok = open(settings.listen, Pages::kAll); !ok) return ok;
    if (settings.status_listen) {
        if (auto ok = open(*settings.status_listen, Pages::kStatus); !ok) return ok;
    }

    // A failure is only a warning, because [admin] may already listen on this port, and then
    // serves the probes.
    if (const std::uint16_t port = server_.pod().probe_port; port != 0) {
        if (auto ok = open({"::", port}, Pages::kProbes); !ok)
            log_warning("OUTRIDER_PROBE_PORT: {}; the pod's probes need this port", ok.error());
    }

    const std::optional<config::HostPort>& socket = server_.pod().socket;
    if (!socket) return {};
    if (*socket != settings.listen) {
        if (auto ok = open(*socket, Pages::kAll); !ok) return ok.error().with_context("OUTRIDER_SOCKET");
        if (config::is_unix_socket(settings.listen.host)) return {};
    }
    // All users may connect, because `outrider exec` may run as another user (admin.h).
    const std::string path = uv::SocketAddress::to_listen(socket->host, 0)->path();
    if (::chmod(path.c_str(), 0666) != 0)
        log_warning("only this user may be able to reach {}: {}", path, uv::error_text(-errno));
    return {};
}

void Admin::close() {
    overview_->close();
    for (auto& port : ports_)
        port->kill();
}

std::string Admin::address_text() const {
    return ports_.front()->address().text();
}

bool Admin::listens_on(const uv::SocketAddress& address) const {
    return std::ranges::any_of(ports_,
                               [&](const auto& port) { return port->address().text() == address.text(); });
}

std::vector<Alert> Admin::alerts() {
    return overview_->alerts();
}

bool Admin::is_own_name(std::string_view authority) const {
    // Only HTTP/1.0 may omit Host, and no browser does so.
    if (authority.empty()) return true;
    const bool bracketed = authority.front() == '[';
    const std::string host(bracketed ? authority.substr(1, authority.find(']') - 1)
                                     : authority.substr(0, authority.find(':')));
    const auto& node = server_.snapshot().settings.node;
    return iequals(host, "localhost") || iequals(host, host_) || iequals(host, node.name) ||
           iequals(host, node.address) || uv::SocketAddress::parse(host, 0);
}

// ---- pages ----

namespace {
enum RouteOption : unsigned {
    kAsIs = 0,
    kHtml = 1,    // browsers get tables
    kStatus = 2,  // also on status_listen
};
}  // namespace

struct Admin::Route {
    using Handler = AdminReply (Admin::*)(const AdminRequest&);
    using AsyncHandler = void (Admin::*)(const AdminRequest&, const Done&);

    const char* path;
    const char* method;
    const char* what;
    std::variant<Handler, AsyncHandler> handler;
    unsigned options;
};

// tests/docs/docs.py compares the paths and methods with docs/reference/admin.md. The first match wins.
const std::vector<Admin::Route>& Admin::routes() {
    static const std::vector<Route> all = {
        {"/", "GET",
         "what is wrong now, the last hour, routes and clusters: a page for a browser, else as /overview",
         &Admin::overview, kAsIs},
        {"/overview", "GET",
         "the same as JSON; ?after=POINT leaves out the points of the hour up to that one, and ?brief "
         "those of each route",
         &Admin::overview, kAsIs},
        {"/help", "GET", "this list", &Admin::help, kHtml},
        {"/ready", "GET",
         "200 when this sidecar should receive traffic, else 503 with the reason; ?sidecar leaves out the "
         "application and other members",
         &Admin::ready, kStatus},
        {"/live", "GET", "200 while the process works", &Admin::live, kStatus},
        {"/metrics", "GET", "Prometheus text, OpenMetrics when asked for", &Admin::metrics, kStatus},
        {"/config", "GET", "the configuration in use, defaults spelled out; ?format=toml as TOML",
         &Admin::config, kAsIs},
        {"/requests", "GET", "the oldest 100 requests in flight, and what each waits for", &Admin::requests,
         kHtml},
        {"/clusters", "GET", "clusters and endpoints with their load", &Admin::clusters, kHtml},
        {"/listeners", "GET", "listeners and the addresses they are bound to", &Admin::listeners, kHtml},
        {"/rollout", "GET", "the version of the service that this sidecar serves, and why",
         &Admin::rollout_page, kHtml},
        {"/routes", "GET", "routes in the order in which they match", &Admin::route_list, kHtml},
        {"/leader", "GET", "the groups of leadership: who leads, with which token, and for how long",
         &Admin::leaders, kHtml},
        {"/leader/{group}", "GET",
         "200 if this sidecar leads the group, else 503; ?for=2s keeps the lead for so long", &Admin::leader,
         kHtml | kStatus},
        {"/leader/{group}/transfer", "POST",
         "hand the lead over; ?to=MEMBER names the successor, ?force accepts lost writes, ?wait awaits the "
         "result",
         &Admin::transfer_lead, kHtml},
        {"/leader/{group}/exec", "POST", "`outrider exec` reports its program, and learns whether to run it",
         &Admin::wrapper_report, kAsIs},
        {"/leader/{group}/{partition}", "GET", "200 if this sidecar leads the partition, else 503",
         &Admin::leader, kHtml | kStatus},
        {"/members", "GET", "the members of gossip, and the endpoints that operators have marked",
         &Admin::members, kHtml},
        {"/members/avoid", "POST", "?endpoint=IP:PORT&for=1h makes all members avoid an endpoint",
         &Admin::avoid_endpoint, kHtml},
        {"/members/allow", "POST", "?endpoint=IP:PORT lets all members use an endpoint again",
         &Admin::allow_endpoint, kHtml},
        {"/idempotency", "GET", "stores of idempotency keys: how many keys, how full, how old",
         &Admin::stores, kHtml},
        {"/idempotency/{store}", "GET",
         "a page of the store's keys; ?state=unknown selects by state, and ?cursor= continues",
         &Admin::list_keys, kHtml},
        {"/idempotency/{store}/{key}", "GET", "one entry, by the client's key or by its id", &Admin::show_key,
         kHtml},
        {"/idempotency/{store}/{key}/resolve", "POST",
         "?outcome=executed or not-executed records what became of an unknown key's request; "
         "not-executed with &force also frees a key that is done",
         &Admin::resolve_key, kHtml},
        {"/idempotency/{store}/{key}/forget", "POST",
         "the same as resolve?outcome=not-executed: the next retry is executed", &Admin::forget_key, kHtml},
        {"/certificates", "GET", "the certificates in use, and why newer files are not", &Admin::certificates,
         kHtml},
        {"/server_info", "GET", "version, node, uptime, generation", &Admin::server_info, kHtml},
        {"/reload", "POST",
         "read the configuration again; ?dry_run only checks it; ?allow=keys may lose keys", &Admin::reload,
         kAsIs},
        {"/drain", "POST",
         "become unready, stop accepting, end when idle; ?inbound serves outgoing calls until SIGTERM",
         &Admin::drain, kAsIs},
        {"/pause", "POST", "?cluster=A,B&timeout=60s holds requests for `outrider pause`",
         &Admin::begin_pause, kAsIs},
        {"/pause/{id}/renew", "POST", "keep a pause for 5 s more, and return its state", &Admin::renew_pause,
         kAsIs},
        {"/pause/{id}/release", "POST", "resume as soon as the application responds", &Admin::release_pause,
         kAsIs},
        {"/logging", "POST", "?level=debug changes the log level", &Admin::logging, kAsIs},
        {"/health/fail", "POST", "make /ready return 503, and hand over each lead", &Admin::fail_health,
         kAsIs},
        {"/health/ok", "POST", "undo /health/fail", &Admin::restore_health, kAsIs},
        {"/shutdown", "POST", "end at once", &Admin::shutdown, kAsIs},
    };
    return all;
}

namespace {

// Returns the segments of `path` that stand for the pattern's {names}, or nullopt if the path does not match.
// In "/idempotency/{store}/{key}", each name matches one non-empty segment.
std::optional<std::vector<std::string>> match_path(std::string_view pattern, std::string_view path) {
    std::vector<std::string> parameters;
    while (!pattern.empty() && !path.empty()) {
        const std::string_view want = pattern.substr(0, std::min(pattern.find('/', 1), pattern.size()));
        const std::string_view have = path.substr(0, std::min(path.find('/', 1), path.size()));
        const bool any = want.size() > 1 && want[1] == '{';
        if (any ? have.size() < 2 : have != want) return std::nullopt;
        if (any) parameters.emplace_back(have.substr(1));
        pattern.remove_prefix(want.size());
        path.remove_prefix(have.size());
    }
    if (!pattern.empty() || !path.empty()) return std::nullopt;
    return parameters;
}

}  // namespace

AdminReply Admin::help(const AdminRequest&) {
    Json out = Json::array();
    for (const Route& r : routes())
        out.push_back({{"method", r.method}, {"path", r.path}, {"what", r.what}});
    return json_reply({{"paths", out}});
}

void Admin::handle(AdminRequest request, bool status_only, const Done& done) {
    const auto& all = routes();
    const auto route = std::find_if(
        all.begin(), all.end(), [&](const Route& r) { return match_path(r.path, request.path).has_value(); });
    if (status_only && (route == all.end() || (route->options & kStatus) == 0)) {
        done(text_reply(404, "only /ready, /live, /metrics and /leader/GROUP are served here\n"));
        return;
    }
    if (route == all.end()) {
        AdminReply reply = help(request);
        reply.status = 404;
        done(std::move(reply));
        return;
    }

    const std::string_view wanted = route->method;
    if (request.method != wanted && !(wanted == "GET" && request.method == "HEAD")) {
        AdminReply reply = admin_problem(405, "this path takes " + std::string(wanted));
        reply.allow = wanted == "GET" ? "GET, HEAD" : "POST";
        done(std::move(reply));
        return;
    }
    if (wanted == "POST" && !request.from_operator) {
        done(admin_problem(403, kOperatorsOnly));
        return;
    }

    request.parameters = *match_path(route->path, request.path);
    const Done respond = [request, done, html = (route->options & kHtml) != 0](AdminReply reply) {
        done(html ? as_html(request, std::move(reply)) : std::move(reply));
    };
    if (const auto* handler = std::get_if<Route::Handler>(&route->handler)) {
        respond((this->**handler)(request));
        return;
    }
    (this->*std::get<Route::AsyncHandler>(route->handler))(request, respond);
}

}  // namespace outrider::proxy
