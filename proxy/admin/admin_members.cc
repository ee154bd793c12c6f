// /members shows the gossip members, and the endpoints that operators have marked as `avoid` or `allow`.
#include <algorithm>
#include <functional>
#include <optional>
#include <tuple>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/log.h"
#include "base/units.h"
#include "config/text/syntax.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/sections.h"
#include "proxy/gossip/gossip.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {

bool is_ready_member(const swim::Member* member) {
    return member->ready && member->state == swim::State::kAlive;
}

std::vector<const swim::Member*> sorted_members(const Gossip& gossip) {
    std::vector<const swim::Member*> members = gossip.members();
    std::sort(members.begin(), members.end(), [](const auto* a, const auto* b) {
        return std::tie(a->service, a->name, a->address) < std::tie(b->service, b->name, b->address);
    });
    return members;
}

Json members_json(const std::vector<const swim::Member*>& members) {
    Json out = Json::array();
    for (const swim::Member* member : members) {
        out.push_back({{"name", member->name},
                       {"service", member->service},
                       {"state", name_of(member->state)},
                       {"ready", is_ready_member(member)},
                       {"address", member->endpoint},
                       {"gossip", member->address},
                       {"process", fmt::format("{:016x}{:016x}", member->id.high, member->id.low)},
                       {"incarnation", member->incarnation},
                       {"joined", member->joined}});
    }
    return out;
}

Json marks_json(const swim::Marks& marks, Instant now) {
    const std::vector<std::string> avoided = marks.avoided(now);
    Json out = Json::array();
    for (const swim::EndpointMark& mark : marks.all()) {
        // An `allow` mark is shown only while an `avoid` mark overrides it.
        const bool is_shown = mark.avoid ? now < mark.until : contains(avoided, mark.endpoint);
        if (!is_shown) continue;

        Json versions = Json::object();
        for (const swim::EndpointMark::Version& version : mark.versions)
            versions[fmt::format("{:016x}", version.author)] = version.count;
        out.push_back({{"endpoint", mark.endpoint},
                       {"mark", mark.avoid ? "avoid" : "allow"},
                       {"by", mark.by},
                       {"versions", versions}});
        if (mark.avoid) out.back()["remaining_seconds"] = seconds_of(mark.until - now);
    }
    return out;
}

Json clusters_avoiding(const Snapshot& snapshot, const std::string& endpoint) {
    Json out = Json::array();
    for (const ClusterEntry& cluster : snapshot.clusters) {
        for (const EndpointStatus& status : cluster.health->statuses()) {
            if (status.id == endpoint && status.avoided) out.push_back(cluster.settings->name);
        }
    }
    return out;
}

// Tells all members to avoid the endpoint in the request's query for the duration `avoid_for`. If `avoid_for`
// is nullopt, tells them to use the endpoint again.
AdminReply set_mark(Gossip* gossip, const Snapshot& snapshot, const AdminRequest& request,
                    std::optional<Duration> avoid_for) {
    if (gossip == nullptr) return admin_problem(409, "this sidecar has no [gossip] section");
    const auto given =
        config::parse_host_port(percent_decoded(query_parameter(request.query, "endpoint")).value_or(""));
    const auto address = uv::SocketAddress::parse(given ? given->host : "", given ? given->port : 0);
    if (!address)
        return admin_problem(400, "the endpoint must be an IP address with a port, as /clusters shows it");

    if (!gossip->mark(address->text(), avoid_for))
        return admin_problem(507,
                             "too many endpoints are marked; each mark is kept for an hour after it ends");
    log_info("gossip: an operator {} {}", avoid_for ? "asked members to avoid" : "asked members to allow",
             address->text());
    return json_reply({{"endpoint", address->text()},
                       {"mark", avoid_for ? "avoid" : "allow"},
                       {"avoided_in", clusters_avoiding(snapshot, address->text())}});
}

}  // namespace

Json members_summary_json(const Gossip* gossip, std::size_t listed_max) {
    if (gossip == nullptr) return nullptr;
    std::vector<const swim::Member*> members = sorted_members(*gossip);
    const auto ready = std::stable_partition(members.begin(), members.end(), std::not_fn(is_ready_member));
    Json out{{"count", members.size()}, {"ready", members.end() - ready}};
    members.resize(std::min(members.size(), listed_max));
    out["listed"] = members_json(members);
    return out;
}

AdminReply Admin::avoid_endpoint(const AdminRequest& request) {
    const std::string text = query_parameter(request.query, "for");
    const Result<Duration> time = parse_duration(text.empty() ? "1h" : text);
    if (!time || *time <= Duration(0) || *time > swim::kAvoidMax)
        return admin_problem(400, "`for` must be a duration above 0 and up to 30d, for example 1h");
    return set_mark(server_.gossip(), server_.snapshot(), request, *time);
}

AdminReply Admin::allow_endpoint(const AdminRequest& request) {
    return set_mark(server_.gossip(), server_.snapshot(), request, /*avoid_for=*/std::nullopt);
}

AdminReply Admin::members(const AdminRequest&) {
    const Gossip* const gossip = server_.gossip();
    if (gossip == nullptr) return json_reply({{"members", Json::array()}, {"marks", Json::array()}});
    const swim::Swim& core = gossip->core();
    return json_reply({{"self", core.self().name},
                       {"prober", core.living().find(core.prober())->name},
                       {"members", members_json(sorted_members(*gossip))},
                       {"marks", marks_json(core.marks(), server_.loop().now())}});
}

}  // namespace outrider::proxy
