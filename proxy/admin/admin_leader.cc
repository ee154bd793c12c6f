// /leader shows which member leads each group of [leadership].
#include <string>
#include <vector>

#include "base/units.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/admin_reply.h"
#include "proxy/server.h"

namespace outrider::proxy {

namespace {

Json group_json(const Leadership::View& group) {
    Json out{{"group", group.group}, {"leads", group.leads}, {"state", group.state}};
    if (group.leader.empty()) return out;
    out["leader"] = group.leader;
    out["token"] = group.token;
    out["since_seconds"] = seconds_of(group.since);
    if (group.remaining) out["lease_left_seconds"] = seconds_of(*group.remaining);
    return out;
}

// Finds the group that the path names. The name of a partition is "GROUP/PARTITION".
Result<Leadership::View> find_group(const Leadership& leadership, const AdminRequest& request) {
    const std::vector<std::string>& parts = request.parameters;
    const std::string name = parts.size() == 1 ? parts[0] : parts[0] + "/" + parts[1];
    for (const Leadership::View& group : leadership.view()) {
        if (group.group == name) return group;
    }
    return Error{"this sidecar is in no group named " + name};
}

}  // namespace

AdminReply Admin::leaders(const AdminRequest&) {
    Json all = Json::array();
    for (const Leadership::View& group : server_.leadership().view())
        all.push_back(group_json(group));
    return json_reply({{"groups", all}});
}

AdminReply Admin::leader(const AdminRequest& request) {
    const auto group = find_group(server_.leadership(), request);
    if (!group) return admin_problem(404, group.error());
    return json_reply(group_json(*group), group->leads ? 200 : 503);
}

AdminReply Admin::transfer_lead(const AdminRequest& request) {
    const auto group = find_group(server_.leadership(), request);
    if (!group) return admin_problem(404, group.error());
    const std::string& name = group->group;
    if (server_.leadership().transfer(name)) return json_reply({{"transfer", true}});
    return admin_problem(409, group->leader.empty()
                                  ? "no member leads " + name
                                  : "this sidecar does not lead " + name + "; ask " + group->leader);
}

}  // namespace outrider::proxy
