// /idempotency shows operators the stores of idempotency keys, and single keys.
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/http/message.h"
#include "base/log.h"
#include "config/syntax.h"
#include "filters/idempotency/rules/key.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/admin_reply.h"
#include "proxy/server.h"

namespace outrider::proxy {

namespace {

std::string_view phase_name(idempotency::KeyPhase phase) {
    switch (phase) {
        case idempotency::KeyPhase::kAbsent:
            return "absent";
        case idempotency::KeyPhase::kInFlight:
            return "in_flight";
        case idempotency::KeyPhase::kDone:
            return "done";
        case idempotency::KeyPhase::kUnknown:
            return "unknown";
    }
    return "";
}

std::string_view why_name(idempotency::UnknownReason why) {
    switch (why) {
        case idempotency::UnknownReason::kAborted:
            return "the exchange with the application broke off";
        case idempotency::UnknownReason::kLeasePassed:
            return "its sidecar was lost, or took longer than the route's timeout";
        case idempotency::UnknownReason::kRestart:
            return "the sidecar was restarted before the response";
        case idempotency::UnknownReason::kUnmarked:
            return "the application responded with a 2xx, but did not call outrider.mark()";
    }
    return "";
}

Json store_json(const std::string& name, const idempotency::StoreStatus& status, std::int64_t now_seconds) {
    Json out = {{"store", name}, {"kind", status.kind}, {"ok", status.ok}};
    if (!status.ok) out["problem"] = status.problem;
    if (status.counted) {
        out["in_flight"] = status.in_flight;
        out["done"] = status.done;
        out["memory_bytes"] = status.memory_bytes;
        out["memory_bytes_max"] = status.memory_bytes_max;
    }
    if (status.unknown) out["unknown"] = *status.unknown;
    out["waiting"] = status.waiting;
    if (status.kind == "redis") {
        out["workers"] = status.clients;
        out["workers_connected"] = status.connected;
    }
    if (status.kind == "log") {
        out["disk_bytes"] = status.disk_bytes;
        out["segments"] = status.segments;
    }
    if (status.oldest) {
        out["oldest"] = rfc3339(*status.oldest);
        out["oldest_age_seconds"] = std::max<std::int64_t>(0, now_seconds - status.oldest->unix_seconds());
    }
    return out;
}

Json key_json(const idempotency::Digest& key, const idempotency::KeyView& view) {
    Json out = {{"key", key.hex()}, {"state", phase_name(view.phase)}};
    if (view.phase == idempotency::KeyPhase::kAbsent) return out;
    if (view.phase == idempotency::KeyPhase::kUnknown) out["why"] = why_name(view.why);
    if (view.phase == idempotency::KeyPhase::kDone) {
        out["status"] = view.status;
        out["replayable"] = view.replayable;
        if (view.replayable) out["answer_bytes"] = view.response_bytes;
    }
    out["generation"] = view.generation;
    out["claimed"] = rfc3339(view.claimed);
    if (view.lease_end) out["lease_end"] = rfc3339(*view.lease_end);
    out["expires"] = rfc3339(view.expires);
    return out;
}

// Returns every value of a parameter, percent-decoded.
std::optional<std::vector<std::string>> all_parameters(std::string_view query, std::string_view name) {
    std::optional<std::vector<std::string>> out(std::in_place);
    http::for_each_parameter(query, [&](std::string_view each, std::optional<std::string_view> value) {
        if (each != name || !value) return true;
        auto decoded = percent_decoded(*value);
        decoded ? out->push_back(std::move(*decoded)) : out.reset();
        return out.has_value();
    });
    return out;
}

const config::RouteSettings* find_route_named(const Snapshot& snapshot, std::string_view name) {
    for (const config::RouteSettings& route : snapshot.settings.routes) {
        if (route.name == name) return &route;
    }
    return nullptr;
}

// Computes the key that a path and query name.
Result<idempotency::KeyNames> names_from(const Snapshot& snapshot, std::string_view store,
                                         std::string_view segment, std::string_view query) {
    const auto routes = all_parameters(query, "route");
    const auto hosts = all_parameters(query, "host");
    const auto scope = all_parameters(query, "scope");
    const auto callers = all_parameters(query, "caller");
    const auto text = percent_decoded(segment);
    if (!routes || !hosts || !scope || !callers || !text)
        return Error{"the path or query has an invalid %XX escape"};
    if (routes->empty()) {
        if (const auto digest = idempotency::parse_digest(segment)) return idempotency::KeyNames{*digest};
        return Error{"the key is neither a digest (64 hexadecimal digits) nor followed by ?route=NAME"};
    }
    const config::RouteSettings* route = find_route_named(snapshot, routes->front());
    if (route == nullptr || !route->idempotency)
        return Error{"no route \"" + routes->front() + "\" with [route.idempotency]"};
    const config::IdempotencySettings& settings = *route->idempotency;
    if (settings.store != store) return Error{"the route keeps its keys in store \"" + settings.store + "\""};
    if (hosts->empty()) return Error{"add the Host that the request was sent to: &host=NAME"};
    if (scope->size() > settings.scope.size()) return Error{"more scope= than the route's scope has entries"};
    const std::string host = to_lower(hosts->front());
    std::vector<std::string> names;
    for (const config::Selector& entry : settings.scope)
        names.push_back(config::to_string(entry));
    std::vector<idempotency::ScopeValue> values;
    for (std::size_t i = 0; i < settings.scope.size(); ++i) {  // omitted values count as absent
        std::optional<std::string_view> value;
        if (i < scope->size()) value = (*scope)[i];
        if (settings.scope[i].kind != config::Selector::Kind::kCaller) values.push_back({names[i], value});
    }
    const std::string caller = callers->empty() ? "" : callers->front();
    return idempotency::key_names({host, caller, values}, route->name, *text);
}

AdminReply forgotten_reply(const idempotency::Digest& key, idempotency::Forgotten forgotten) {
    switch (forgotten) {
        case idempotency::Forgotten::kForgotten:
            return json_reply({{"key", key.hex()}, {"forgotten", true}});
        case idempotency::Forgotten::kAbsent:
            return admin_problem(404, "the store has no such key");
        case idempotency::Forgotten::kInFlight:
            return admin_problem(409,
                                 "a request with this key is being executed; it cannot be forgotten before "
                                 "its lease is over");
    }
    return admin_problem(500, "");
}

using Reply = std::function<void(AdminReply)>;

// Both functions try the key's former name if the store lacks the present one.
void forget_in_store(const std::shared_ptr<idempotency::Store>& store, const std::string& name,
                     const idempotency::KeyNames& names, const Reply& done) {
    store->forget(names.key,
                  [=, weak = std::weak_ptr(store)](const Result<idempotency::Forgotten>& forgotten) {
                      if (!forgotten) return done(admin_problem(503, forgotten.error()));
                      if (const auto again = weak.lock();
                          again && names.former_key && *forgotten == idempotency::Forgotten::kAbsent)
                          return forget_in_store(again, name, {*names.former_key}, done);
                      if (*forgotten == idempotency::Forgotten::kForgotten)
                          log_info("store {}: an operator forgot key {}", name, names.key.hex());
                      done(forgotten_reply(names.key, *forgotten));
                  });
}

void show_from_store(const std::shared_ptr<idempotency::Store>& store, const idempotency::KeyNames& names,
                     const Reply& done) {
    store->inspect(names.key, [=, weak = std::weak_ptr(store)](const Result<idempotency::KeyView>& view) {
        if (!view) return done(admin_problem(503, view.error()));
        const bool absent = view.value().phase == idempotency::KeyPhase::kAbsent;
        if (const auto again = weak.lock(); again && names.former_key && absent)
            return show_from_store(again, {*names.former_key}, done);
        done(json_reply(key_json(names.key, view.value()), absent ? 404 : 200));
    });
}

// Calls `action(store, names)` for the store and the key of the path, or responds with the mistake.
template <typename Action>
void with_key(Server& server, const AdminRequest& request, const Reply& done, Action action) {
    const std::string& name = request.parameters[0];
    const std::shared_ptr<idempotency::Store> store = server.stores().find(name);
    if (!store) return done(admin_problem(404, "no store \"" + name + "\"; /idempotency lists them"));
    const auto names = names_from(server.snapshot(), name, request.parameters[1], request.query);
    if (!names) return done(admin_problem(400, names.error()));
    action(store, *names);
}

}  // namespace

void collect_stores(Server& server, std::function<void(Json)> done) {
    const std::vector<std::string> names = server.stores().names();
    if (names.empty()) return done(Json::array());
    struct Gather {
        Json out;
        std::size_t missing;
        std::function<void(Json)> done;
    };
    auto gather =
        std::make_shared<Gather>(Gather{std::vector<Json>(names.size()), names.size(), std::move(done)});
    for (std::size_t i = 0; i < names.size(); ++i) {
        server.stores().find(names[i])->status(
            [&server, gather, i, name = names[i]](const idempotency::StoreStatus& status) {
                gather->out[i] = store_json(name, status, server.loop().wall().unix_seconds());
                if (--gather->missing == 0) gather->done(std::move(gather->out));
            });
    }
}

void Admin::stores(const AdminRequest&, const Done& done) {
    collect_stores(server_, [done](const Json& all) { done(json_reply({{"stores", all}})); });
}

void Admin::show_key(const AdminRequest& request, const Done& done) {
    with_key(server_, request, done,
             [&](const auto& store, const auto& names) { show_from_store(store, names, done); });
}

void Admin::forget_key(const AdminRequest& request, const Done& done) {
    with_key(server_, request, done, [&](const auto& store, const auto& names) {
        forget_in_store(store, request.parameters[0], names, done);
    });
}

}  // namespace outrider::proxy
