// /leader shows which member leads each group of [leadership].
#include <algorithm>
#include <string>
#include <vector>

#include "base/contains.h"
#include "base/http/message.h"
#include "base/printable.h"
#include "base/units.h"
#include "config/text/syntax.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/operation.h"
#include "proxy/admin/sections.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {

Json group_json(const Leadership::View& group) {
    Json out{{"group", group.group}, {"leads", group.leads}, {"state", group.state}};
    if (!group.detail.empty()) out["detail"] = group.detail;
    if (group.leader.empty()) return out;
    out["leader"] = group.leader;
    out["token"] = group.token;
    out["since_seconds"] = seconds_of(group.since);
    if (group.remaining) out["lease_left_seconds"] = seconds_of(*group.remaining);
    return out;
}

std::string unknown_group(const Leadership& leadership, const std::string& name) {
    std::string names;
    for (const Leadership::View& group : leadership.view()) {
        if (group.group.find('/') == std::string::npos) {
            names += ", " + group.group;
        } else if (group.group.ends_with("/0")) {
            names += ", " + group.group + " and its other partitions";
        }
    }
    return "this sidecar is not a member of group " + name +
           (names.empty() ? "; it has no [leadership.NAME]" : "; it is in " + names.substr(2));
}

// Finds the group that the path names. The name of a partition is "GROUP/PARTITION".
Result<Leadership::View> find_group(const Leadership& leadership, const AdminRequest& request) {
    const std::vector<std::string>& parts = request.parameters;
    const std::string name = parts.size() == 1 ? parts[0] : parts[0] + "/" + parts[1];
    for (const Leadership::View& group : leadership.view()) {
        if (group.group == name) return group;
    }
    return Error{unknown_group(leadership, name)};
}

Result<leadership::TransferCommand> transfer_command(const AdminRequest& request) {
    const std::string to = query_parameter(request.query, "to");
    if (const auto name = config::parse_node_name(to); !to.empty() && !name)
        return name.error().with_context("?to");
    const bool force = query_flag(request.query, "force");
    // A forced transfer must name a successor. Otherwise, the current leader would be elected again, because
    // its service has the highest position (it has applied the most writes).
    if (force && to.empty()) return Error{"a forced transfer must name the successor, with --to or ?to="};
    return leadership::TransferCommand{.to = to, .force = force, .waits = query_flag(request.query, "wait")};
}

Json leaders_json(const Leadership& leadership) {
    Json all = Json::array();
    for (const Leadership::View& group : leadership.view()) {
        all.push_back(group_json(group));
        if (const std::optional<MembersChange> change = leadership.members_change(group.group))
            all.back()["members_change"] = {{"settled", change->settled}, {"detail", change->detail}};
        for (const auto& [name, may_lead] : leadership.members(group.group))
            all.back()["members"].push_back({{"name", name}, {"may_lead", may_lead}});
    }
    return all;
}

}  // namespace

std::string members_changes_text(const Server& server) {
    std::string out;
    for (const config::LeadershipSettings& group : server.snapshot().settings.leadership) {
        if (const std::optional<MembersChange> change = server.leadership().members_change(group.name))
            out += " (" + group.name + ": " + printable_text(change->detail) + ")";
    }
    return out;
}

Json leaders_summary_json(const Leadership& leadership) {
    Json out = Json::array();
    for (Json& one : leaders_json(leadership)) {
        const std::string name = one["group"];
        const std::string group = name.substr(0, name.find('/'));
        if (group == name) {
            out.push_back(std::move(one));
            continue;
        }
        if (out.empty() || out.back()["group"] != group)
            out.push_back(
                {{"group", group}, {"partitions", 0}, {"leaderless", 0}, {"led_by", Json::object()}});
        const auto count = [](Json& number) { number = number.is_null() ? 1 : number.get<int>() + 1; };
        Json& sum = out.back();
        count(sum["partitions"]);
        count(one.contains("leader") ? sum["led_by"][one["leader"].get<std::string>()] : sum["leaderless"]);
    }
    return out;
}

AdminReply Admin::leaders(const AdminRequest&) {
    return json_reply({{"groups", leaders_json(server_.leadership())}});
}

AdminReply Admin::leader(const AdminRequest& request) {
    const auto group = find_group(server_.leadership(), request);
    if (!group) return admin_problem(404, group.error().message);

    Json out = group_json(*group);
    // Report only the time that jobs have reserved with ?for. A job cannot rely on the rest of the lease,
    // because a handover may end it at any moment.
    out["lease_left_seconds"] = seconds_of(group->granted);
    if (!http::query_value(request.query, "for")) return json_reply(out, group->admits ? 200 : 503);

    if (!request.from_operator) return admin_problem(403, kOperatorsOnly);
    const Result<Duration> time = parse_duration(query_parameter(request.query, "for"));
    // Allow at most half the lease. The leader renews the lease after a third of it has passed, so at least
    // half remains while renewals succeed.
    const Duration time_max = group->lease / 2;
    if (!time || *time <= Duration(0) || *time > time_max)
        return admin_problem(
            400, "?for= must be a duration above 0s and at most half the lease, " + to_string(time_max));
    if (!server_.leadership().reserve(group->group, *time)) return json_reply(out, 503);
    out["lease_left_seconds"] = seconds_of(std::max(*time, group->granted));
    return json_reply(out);
}

AdminReply Admin::wrapper_report(const AdminRequest& request) {
    const std::string& name = request.parameters[0];
    const auto& groups = server_.snapshot().settings.leadership;
    if (!contains(groups, name, &config::LeadershipSettings::name))
        return admin_problem(404, unknown_group(server_.leadership(), name));

    const std::optional<leadership::WrapperReport> report = leadership::decode_report(request.body);
    if (!report) return admin_problem(400, "the body is not a report from `outrider exec`");
    const auto order = server_.leadership().on_wrapper_report(name, *report);
    if (!order)
        return admin_problem(409, "the group " + name +
                                      " is a hot standby; set standby = \"cold\" in [leadership." + name +
                                      "] and restart its sidecars");
    AdminReply reply;
    reply.body = leadership::encode(*order);
    return reply;
}

void Admin::transfer_leadership(const AdminRequest& request, const Done& done) {
    const auto group = find_group(server_.leadership(), request);
    if (!group) {
        done(admin_problem(404, group.error().message));
        return;
    }
    const auto command = transfer_command(request);
    if (!command) {
        done(admin_problem(400, command.error().message));
        return;
    }

    const bool cold = std::ranges::any_of(server_.snapshot().settings.leadership, [&](const auto& one) {
        return one.name == group->group && one.standby == config::Standby::kCold;
    });
    const auto respond = [done, cold](const leadership::TransferResult& result) {
        if (!result.failure.empty()) {
            done(admin_problem(409, result.failure));
            return;
        }
        Json out{{"transfer", true}};
        if (cold) out["standby"] = "cold";
        if (!result.leader.empty()) {
            out["leader"] = result.leader;
            out["token"] = result.token;
        }
        done(json_reply(out));
    };
    server_.leadership().transfer(group->group, *command, respond);
}

}  // namespace outrider::proxy
