// /rollout shows which config version this sidecar serves, and why.
#include "proxy/admin/admin.h"
#include "proxy/admin/sections.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

Json rollout_json(const Rollouts* rollouts) {
    if (rollouts == nullptr) return nullptr;
    const rollout::Participant& participant = rollouts->participant();
    const rollout::View& view = participant.presence().view();
    const rollout::Report report = participant.report();
    Json out{
        {"service", rollouts->service()},
        {"serves", report.serves},
        {"local_config", participant.started() && !participant.suspended() && !participant.serving().text},
        {"suspended", participant.suspended()},
        {"canary", participant.canary()},
        {"connected", rollouts->connected()},
        {"registered", participant.presence().registered()},
        {"checked", report.checked.number},
        {"why", report.why},
        {"warnings", report.warnings}};
    if (participant.presence().informed()) out["current"] = view.current->id.number;
    if (view.next && !view.next->id.dry_run()) out["next"] = view.next->id.number;
    if (!rollouts->failure().empty()) out["failure"] = rollouts->failure();
    return out;
}

AdminReply Admin::rollout_page(const AdminRequest&) {
    const Json out = rollout_json(server_.rollouts());
    return out.is_null() ? admin_problem(404, "rollouts require [control] and node.service")
                         : json_reply(out);
}

}  // namespace outrider::proxy
