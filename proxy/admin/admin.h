// Serves the admin HTTP endpoint: GET reads, POST changes. Runs on the main loop.
//
// There are two listeners. `listen` serves everything, but accepts changes only from loopback peers.
// `status_listen` serves /ready, /live, /metrics and /leader/GROUP. In a pod, OUTRIDER_PROBE_PORT serves
// /ready and /live, so that kubelet's probes work with any file.
//
// The socket of OUTRIDER_SOCKET serves the same as `listen`, and admits the same local users. Beside a TCP
// `listen` those are all users, so that a wrapper may run as another one. Beside another Unix socket, the
// umask decides for both.
//
// No web page may drain a sidecar or read its configuration. So these requests are refused:
//   * a change with an Origin field
//   * on `listen`, any request whose Host is not one of this node's names (DNS rebinding)
//   * a change with a Via field: its loopback peer is a proxy, and may be this very process
//   * over TCP, a change with a forwarding field or without `Outrider-Admin: 1`: the application may be
//     calling a URL that a stranger chose
//
// A port at its connection limit closes the longest-idle connection to admit a new one.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/http2/server.h"
#include "base/result.h"
#include "proxy/server/admin_interface.h"

namespace outrider::proxy {

class Overview;
class Server;

struct AdminReply {
    int status = 200;
    std::string content_type = "application/json";
    std::string body;
    std::string allow;             // with 405
    std::string content_policy{};  // empty: the script-free default
};

struct AdminRequest {
    std::string method;
    std::string path;
    std::string query;
    std::string accept;
    // Holds the segments of the path that stand for the {names} of its row in Admin::routes().
    std::vector<std::string> parameters{};
    std::string body{};
    // True if the request may change something.
    bool from_operator = false;
};

inline constexpr const char* kOperatorsOnly =
    "a change needs the Unix socket, or loopback and the field Outrider-Admin: 1; it is taken neither from "
    "web pages nor through a proxy";

class Admin final : public AdminInterface {
  public:
    explicit Admin(Server& server);
    ~Admin() override;

    Result<void> listen(const config::AdminSettings& settings) override;
    void close() override;
    std::string address_text() const override;
    bool listens_on(const uv::SocketAddress& address) const override;
    std::vector<Alert> alerts() override;
    // True for an IP address, localhost, or this node's configured name or address. A port is ignored.
    bool is_own_name(std::string_view authority) const;

    // Responds through `done`, at once or later.
    using Done = std::function<void(AdminReply)>;
    void handle(AdminRequest request, bool status_only, const Done& done);

  private:
    enum class Pages : std::uint8_t { kAll, kStatus, kProbes };
    class Port;
    class AdminExchange;
    struct Route;
    static const std::vector<Route>& routes();

    // These handlers return their reply.
    AdminReply help(const AdminRequest& request);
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
    void resolve_key(const AdminRequest& request, const Done& done);
    void forget_key(const AdminRequest& request, const Done& done);
    void transfer_lead(const AdminRequest& request, const Done& done);
    void reload(const AdminRequest& request, const Done& done);

    Server& server_;
    std::unique_ptr<Overview> overview_;
    std::string host_;  // of `listen`
    std::vector<std::unique_ptr<Port>> ports_;
};

}  // namespace outrider::proxy
