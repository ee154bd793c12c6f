// /leader shows which member leads each group of [leadership].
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

}  // namespace

AdminReply Admin::leader(const AdminRequest& request) {
    const std::vector<Leadership::View> groups = server_.leadership().view();
    std::string name = request.path.substr(std::string_view("/leader").size());
    if (name.empty()) {
        Json all = Json::array();
        for (const Leadership::View& group : groups)
            all.push_back(group_json(group));
        return json_reply({{"groups", all}});
    }
    const bool transfer = request.method == "POST";
    name.erase(0, 1);
    if (transfer) name.resize(name.rfind('/'));  // "/transfer"
    for (const Leadership::View& group : groups) {
        if (group.group != name) continue;
        if (!transfer) return json_reply(group_json(group), group.leads ? 200 : 503);
        if (name.find('/') != std::string::npos)
            return admin_problem(
                409,
                "a partition would return to its member at once; drain this sidecar to move its partitions");
        if (server_.leadership().transfer(name)) return json_reply({{"transfer", true}});
        return admin_problem(409, group.leader.empty()
                                      ? "no member leads " + name
                                      : "this sidecar does not lead " + name + "; ask " + group.leader);
    }
    return admin_problem(404, "this sidecar is in no group named " + name);
}

}  // namespace outrider::proxy
