// Handles the admin requests that change the process: reload, drain, shutdown, health override and log level.
#include "base/log.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/operation.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

using namespace std::chrono_literals;

void Admin::reload(const AdminRequest& request, const Done& done) {
    const bool dry_run = query_flag(request.query, "dry_run");
    const bool allow_keys = query_parameter(request.query, "allow") == "keys";
    const ReloadRequest wanted{.dry_run = dry_run, .allow_keys = allow_keys};
    server_.configuration().reload(wanted, [this, dry_run, done](const ReloadResult& result) {
        const Json members = {{"ok", result.ok},
                              {"dry_run", dry_run},
                              {"generation", result.generation},
                              {"messages", result.messages}};
        const AdminReply reply = result.ok
                                     ? json_reply(members)
                                     : admin_problem(422,
                                                     "the configuration was rejected, and the previous one "
                                                     "remains in use; see `messages` for the reasons",
                                                     members);
        // Respond only after every worker has switched to the new configuration. A worker handles its
        // messages in order, so it sends its report only after the switch.
        server_.workers().collect_reports([reply, done](const WorkerReport&) { done(reply); });
    });
}

AdminReply Admin::drain(const AdminRequest& request) {
    const bool inbound = query_flag(request.query, "inbound");
    server_.begin_drain(inbound ? Drain::Scope::kInbound : Drain::Scope::kAll);
    return json_reply({{"draining", true}});
}

AdminReply Admin::shutdown(const AdminRequest&) {
    // The delay gives the response time to be sent before the process exits.
    server_.loop().after(20ms, [this] { server_.shutdown_now(); });
    return json_reply({{"shutdown", true}});
}

AdminReply Admin::fail_health(const AdminRequest&) {
    server_.set_health_override(true);
    return json_reply({{"ready", false}});
}

AdminReply Admin::restore_health(const AdminRequest&) {
    server_.set_health_override(false);
    return json_reply({{"ready", server_.not_ready_reason().empty()}});
}

AdminReply Admin::logging(const AdminRequest& request) {
    const std::string level = query_parameter(request.query, "level");
    if (auto set = set_log_level(level); !set) return admin_problem(400, set.error().message);
    return json_reply({{"level", log_level()}});
}

}  // namespace outrider::proxy
