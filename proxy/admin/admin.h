// Serves the admin API and the admin UI on the main loop. GET requests read, and POST requests change
// something. Reading a stored response is as sensitive, and counts as a change. admin_routes.cc lists the
// paths; their handlers are in the other admin_*.cc files.
//
// There are two listeners. `listen` serves everything, but accepts changes only from loopback peers.
// `status_listen` serves /ready, /live, /metrics and /leader/GROUP. In a pod, OUTRIDER_PROBE_PORT serves
// /ready and /live, so that kubelet's probes work whatever the configuration file says.
//
// The Unix socket of OUTRIDER_SOCKET serves the same paths as `listen`, to the same local users. If `listen`
// is a TCP port, all users may connect, so `outrider exec` can run as another user. If `listen` is another
// Unix socket, the umask decides for both.
//
// A web page must not be able to drain a sidecar or read its configuration, so these requests are rejected:
//   * a change whose Host is not one of this node's names (DNS rebinding)
//   * on `listen`, any request with such a Host
//   * a change with an Origin header, unless it comes from the admin UI: the Origin equals the Host, and is
//     localhost or an IP address. Any other name could first have led to an attacker's server.
//   * a change with a Via header, because its loopback peer is a proxy, possibly this very process
//   * over TCP, a change with a forwarding header or without `Outrider-Admin: 1`, because the service may be
//     calling a URL that an attacker chose (server-side request forgery)
//
// A port at its connection limit closes the longest-idle connection to admit a new one. A port whose
// clients leave too many pages of metrics unread closes the oldest of those connections.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/http/metrics_page.h"
#include "base/http2/server.h"
#include "base/result.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/server/admin_interface.h"

namespace outrider::proxy {

class Overview;
class Server;

inline constexpr const char* kOperatorsOnly =
    "changes require the Unix socket, or a loopback connection with the header Outrider-Admin: 1; they are "
    "not accepted from other web pages or through a proxy";

class Admin final : public AdminInterface {
  public:
    // `server` must outlive this object. No port is open before listen().
    explicit Admin(Server& server);

    ~Admin() override;

    Result<void> listen(const config::AdminSettings& settings) override;
    void close() override;
    std::string address_text() const override;
    bool listens_on(const uv::SocketAddress& address) const override;
    std::vector<Alert> alerts() override;

    // Returns true if `authority` is an IP address, localhost, or this node's configured name or address. An
    // attacker's web page cannot have such a Host. The port is ignored.
    bool is_own_name(std::string_view authority) const;

    // Describes the interface in OpenAPI 3.1.
    static std::string openapi_text();

    using Done = std::function<void(AdminReply)>;

    // Finds the request's page, and passes its reply to `done`, at once or later. With `status_only`,
    // only the pages of `status_listen` exist. An unknown path gets 404, a wrong method 405, a
    // forbidden change 403, and a change with an undeclared argument 400.
    void handle(AdminRequest request, bool status_only, const Done& done);

  private:
    enum class Pages : std::uint8_t { kAll, kStatus, kProbes };
    class Port;
    class AdminExchange;
    struct Route;
    static const std::vector<Route>& routes();

    // These handlers return their reply.
    AdminReply help(const AdminRequest& request);
    AdminReply keys_ui(const AdminRequest& request);
    AdminReply openapi(const AdminRequest& request);
    AdminReply ready(const AdminRequest& request);
    AdminReply live(const AdminRequest& request);
    AdminReply metrics(const AdminRequest& request);
    AdminReply config(const AdminRequest& request);
    AdminReply listeners(const AdminRequest& request);
    AdminReply rollout_page(const AdminRequest& request);
    AdminReply route_list(const AdminRequest& request);
    AdminReply certificates(const AdminRequest& request);
    AdminReply server_info(const AdminRequest& request);
    AdminReply leaders(const AdminRequest& request);
    AdminReply leader(const AdminRequest& request);
    AdminReply wrapper_report(const AdminRequest& request);
    AdminReply members(const AdminRequest& request);
    AdminReply avoid_endpoint(const AdminRequest& request);
    AdminReply allow_endpoint(const AdminRequest& request);
    AdminReply drain(const AdminRequest& request);
    AdminReply begin_pause(const AdminRequest& request);
    AdminReply renew_pause(const AdminRequest& request);
    AdminReply release_pause(const AdminRequest& request);
    AdminReply logging(const AdminRequest& request);
    AdminReply fail_health(const AdminRequest& request);
    AdminReply restore_health(const AdminRequest& request);
    AdminReply shutdown(const AdminRequest& request);

    // These handlers may wait for a worker, a store or another member.
    void overview(const AdminRequest& request, const Done& done);
    void requests(const AdminRequest& request, const Done& done);
    void clusters(const AdminRequest& request, const Done& done);
    void stores(const AdminRequest& request, const Done& done);
    void list_keys(const AdminRequest& request, const Done& done);
    void show_key(const AdminRequest& request, const Done& done);
    void show_response(const AdminRequest& request, const Done& done);
    void resolve_key(const AdminRequest& request, const Done& done);
    void transfer_leadership(const AdminRequest& request, const Done& done);
    void reload(const AdminRequest& request, const Done& done);

    Server& server_;
    std::unique_ptr<Overview> overview_;
    http::MetricsPage metrics_page_;
    // Holds the host part of admin.listen, for is_own_name().
    std::string host_;
    std::vector<std::unique_ptr<Port>> ports_;
};

}  // namespace outrider::proxy
