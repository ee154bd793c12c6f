// /idempotency shows operators the key stores and their entries, and resolves keys with an unknown outcome.
#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "base/bytes.h"
#include "base/log.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/admin_reply.h"
#include "proxy/admin/key_search.h"
#include "proxy/admin/operation.h"
#include "proxy/admin/store_monitor.h"
#include "proxy/layers/stored_response.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

namespace {
using idempotency::KeyPage;
using idempotency::KeyView;
using idempotency::Resolution;
using idempotency::Resolved;

// Limits the store reads for one page of results. Otherwise, a search that matches few keys could take very
// long.
constexpr std::size_t kPageStepsMax = 100;
constexpr std::string_view kBadEscape = "the path or query has an invalid %XX escape";

AdminReply no_such_store(const std::string& name) {
    return admin_problem(404, "no store \"" + name + "\"; /idempotency lists them");
}

AdminReply no_such_key() {
    return admin_problem(404, "the store has no such key", {{"state", "absent"}});
}

Json entries_json(const std::string& store, const KeyPage& page) {
    Json out = Json::array();
    for (const KeyView& entry : page.keys)
        out.push_back(entry_json(store, entry));
    return out;
}

AdminReply ambiguous_reply(const std::string& store, const KeyPage& matches) {
    return admin_problem(409, "several entries have this key; specify one by its id",
                         {{"keys", entries_json(store, matches)}});
}

// Calls `action` with the entry that the path names. Responds with an error unless exactly one entry matches.
void with_entry(const Stores& stores, const AdminRequest& request, const Admin::Done& done,
                std::function<void(const KeyView&)> action) {
    const std::string& name = request.parameters[0];
    const std::shared_ptr<idempotency::Store> store = stores.find(name);
    if (!store) {
        done(no_such_store(name));
        return;
    }

    const auto key = percent_decoded(request.parameters[1]);
    const auto route = percent_decoded(query_parameter(request.query, "route"));
    if (!key || !route) {
        done(admin_problem(400, kBadEscape));
        return;
    }
    find_entries(store, *key, *route, [=](const Result<KeyPage>& matches) {
        if (!matches) {
            done(admin_problem(503, matches.error().message));
            return;
        }
        if (matches->keys.empty()) {
            done(no_such_key());
            return;
        }
        if (matches->keys.size() > 1) {
            done(ambiguous_reply(name, *matches));
            return;
        }
        action(matches->keys.front());
    });
}

std::string_view outcome_name(const Resolution& resolution) {
    return resolution.outcome == Resolution::kExecuted ? "executed" : "not-executed";
}

AdminReply resolved_reply(const std::string& store, const KeyView& entry, const Resolution& resolution,
                          Resolved resolved) {
    switch (resolved) {
        case Resolved::kResolved:
            return json_reply(
                {{"id", entry.id.hex()}, {"key", entry.label.key}, {"resolved", outcome_name(resolution)}});
        case Resolved::kAbsent:
            return no_such_key();
        case Resolved::kNotUnknown:
            return admin_problem(
                409, entry.phase == idempotency::KeyPhase::kInFlight
                         ? "the key is in flight; only a key with an unknown outcome can be resolved. If its "
                           "sidecar was killed, try again in 20 s"
                         : "the key's outcome is known; only a key with an unknown outcome can be resolved. "
                           "If its request had no effect, release it with --not-executed --force");
        case Resolved::kTooEarly:
            return admin_problem(409, "the service may still execute the request until " +
                                          entry_json(store, entry).value("attempt_end", "its attempt_end") +
                                          "; look up the request again after that time");
    }
    return admin_problem(500, "");
}

Result<Resolution> parse_resolution(const AdminRequest& request) {
    const std::string outcome = query_parameter(request.query, "outcome");
    const bool force = query_flag(request.query, "force");
    const std::string status = query_parameter(request.query, "status");
    if (force && outcome != "not-executed")
        return Error{"to release a key that is done, add ?outcome=not-executed&force"};

    if (!status.empty() || !request.body.empty()) {
        const std::uint64_t number = parse_decimal(status).value_or(0);
        if (outcome != "executed" || number < 200 || number > 599)
            return Error{"to store a response, add ?outcome=executed&status=N, with N from 200 to 599"};
        if ((number == 204 || number == 304) && !request.body.empty())
            return Error{"a response with status " + status + " cannot have a body; omit the body"};
        return Resolution(Resolution::kExecuted,
                          {static_cast<std::uint16_t>(number), supplied_response(request.body)});
    }
    if (outcome == "executed") return Resolution(Resolution::kExecuted);
    if (outcome != "not-executed") return Error{"add ?outcome=executed or ?outcome=not-executed"};
    return Resolution(force ? Resolution::kForceNotExecuted : Resolution::kNotExecuted);
}

void resolve_entry(Server& server, const AdminRequest& request, const Resolution& wanted,
                   const Admin::Done& done) {
    const Stores& stores = server.stores();
    const std::string& name = request.parameters[0];
    const std::weak_ptr<idempotency::Store> weak = stores.find(name);
    idempotency::ResponseCodec codec;
    for (const config::StoreSettings& store : server.snapshot().settings.stores) {
        if (store.name == name) codec.secrets = store.encryption_keys;
    }

    with_entry(stores, request, done, [=](const KeyView& entry) {
        const auto store = weak.lock();
        if (!store) {
            done(no_such_store(name));
            return;
        }
        Resolution resolution = wanted;
        if (idempotency::Completion& given = resolution.completion; given.response) {
            if (idempotency::parse_request_name(entry.label.request).grpc) {
                done(admin_problem(409, "the key belongs to a gRPC call; resolve it without a response"));
                return;
            }
            given.response = codec.encode(entry.id, given.status, given.response);
        }
        store->resolve(entry.id, resolution, [=](const Result<Resolved>& resolved) {
            if (!resolved) {
                // The store may have applied a change that it could not confirm.
                log_warning("store {}: an operator's attempt to resolve {} as {} was not confirmed: {}", name,
                            entry_text(entry), outcome_name(resolution), resolved.error());
                done(admin_problem(503, resolved.error().message));
                return;
            }
            if (*resolved == Resolved::kResolved) {
                log_info("store {}: an operator resolved {} as {}{}", name, entry_text(entry),
                         outcome_name(resolution),
                         resolution.outcome == Resolution::kForceNotExecuted ? ", by force" : "");
            }
            done(resolved_reply(name, entry, resolution, *resolved));
        });
    });
}

}  // namespace

void Admin::stores(const AdminRequest&, const Done& done) {
    const std::vector<std::string> names = server_.stores().names();
    if (names.empty()) {
        done(json_reply({{"stores", Json::array()}}));
        return;
    }

    struct Gather {
        Json out;
        std::size_t missing;
    };
    const auto gather = std::make_shared<Gather>(Gather{std::vector<Json>(names.size()), names.size()});
    for (std::size_t i = 0; i < names.size(); ++i) {
        server_.stores().find(names[i])->status(
            [gather, done, i, name = names[i], now = server_.loop().wall()](const auto& status) {
                gather->out[i] = store_json(name, status, now);
                --gather->missing;
                if (gather->missing == 0) done(json_reply({{"stores", gather->out}}));
            });
    }
}

void Admin::list_keys(const AdminRequest& request, const Done& done) {
    const std::string& name = request.parameters[0];
    const std::shared_ptr<idempotency::Store> store = server_.stores().find(name);
    if (!store) {
        done(no_such_store(name));
        return;
    }

    const std::string state = query_parameter(request.query, "state");
    const auto phase = idempotency::parse_state(state);
    if (!state.empty() && !phase) {
        done(admin_problem(400, "state must be unknown, in_flight or done"));
        return;
    }
    const auto cursor = percent_decoded(query_parameter(request.query, "cursor"));
    if (!cursor) {
        done(admin_problem(400, kBadEscape));
        return;
    }

    const KeySearch search{.query = {.phase = phase, .key = std::nullopt, .cursor = *cursor},
                           .steps_max = kPageStepsMax};
    search_keys(store, search, [name, done](const Result<KeyPage>& page) {
        if (!page) {
            done(admin_problem(503, page.error().message));
            return;
        }
        Json out = {{"keys", entries_json(name, *page)}};
        if (!page->cursor.empty()) out["cursor"] = page->cursor;
        done(json_reply(out));
    });
}

void Admin::show_key(const AdminRequest& request, const Done& done) {
    with_entry(server_.stores(), request, done, [name = request.parameters[0], done](const KeyView& entry) {
        done(json_reply(entry_json(name, entry)));
    });
}

void Admin::resolve_key(const AdminRequest& request, const Done& done) {
    const Result<Resolution> resolution = parse_resolution(request);
    if (!resolution) {
        done(admin_problem(400, resolution.error().message));
        return;
    }
    resolve_entry(server_, request, *resolution, done);
}

}  // namespace outrider::proxy
