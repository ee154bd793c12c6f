// /idempotency shows operators the key stores and their entries, and resolves keys with an unknown outcome.
// `outrider keys` and the admin UI are both clients of these paths.
#include <functional>
#include <memory>
#include <optional>
#include <sstream>
#include <vector>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/http/message.h"
#include "base/log.h"
#include "filters/idempotency/stores/move/views.h"
#include "proxy/admin/admin.h"
#include "proxy/admin/key_entries.h"
#include "proxy/admin/operation.h"
#include "proxy/alerts/store_monitor.h"
#include "proxy/layers/stored_response.h"
#include "proxy/pages/html_pages.h"
#include "proxy/reports/admin_reply.h"
#include "proxy/reports/key_explanation.h"
#include "proxy/reports/key_response.h"
#include "proxy/reports/key_search.h"
#include "proxy/reports/supplied_body.h"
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
constexpr std::uint64_t kNewestKeysMax = 1000;
constexpr std::string_view kBadEscape = "the path or query has an invalid %XX escape";

AdminReply no_such_store(const std::string& name) {
    return admin_problem(404, "no store \"" + name + "\"; /idempotency lists them");
}

AdminReply no_such_key(const Server& server, const std::string& store) {
    return admin_problem(
        404, "the store has no such key",
        {{"state", "absent"}, {"reasons", absence_reasons(server.snapshot().settings, store)}});
}

// Passes the entry's response to `done`, decrypted and decompressed.
void read_plain_response(Server& server, const AdminRequest& request, const KeyView& entry,
                         const std::function<void(const Result<idempotency::KeyResponse>&)>& done) {
    const std::shared_ptr<idempotency::Store> store = server.stores().find(request.parameters[0]);
    if (!store) {
        done(Error{"the store is closed"});
        return;
    }
    store->read_response(entry.id, [codec = KeyEntries(server, request).codec(), id = entry.id,
                                    done](Result<idempotency::KeyResponse> found) {
        if (found && found->response) {
            const auto plain = codec.decode(id, found->status, found->response);
            if (!plain) {
                const bool is_private = idempotency::ResponseCodec::needs_request_secret(*found->response);
                done(Error{plain.error().message, is_private ? Error::Code::kNotFound : Error::Code::kOther});
                return;
            }
            found->response = *plain;
        }
        done(found);
    });
}

// Calls `action` with the entry that the path names. Responds with an error unless exactly one entry matches.
void with_entry(Server& server, const AdminRequest& request, const Admin::Done& done,
                std::function<void(const KeyView&)> action) {
    const std::string& name = request.parameters[0];
    const std::shared_ptr<idempotency::Store> store = server.stores().find(name);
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
    find_entries(store, *key, *route, [=, &server](const Result<KeyPage>& matches) {
        if (!matches) {
            done(admin_problem(503, matches.error().message));
            return;
        }
        if (matches->keys.empty()) {
            done(no_such_key(server, name));
            return;
        }
        if (matches->keys.size() > 1) {
            done(admin_problem(409, "several entries have this key; specify one by its id",
                               {{"keys", KeyEntries(server, request).explained(*matches)}}));
            return;
        }
        action(matches->keys.front());
    });
}

std::string_view outcome_name(const Resolution& resolution) {
    return resolution.outcome == Resolution::kExecuted ? "executed" : "not-executed";
}

bool is_part_of_move(const config::Settings& settings, const std::string& store) {
    return std::ranges::any_of(settings.routes, [&](const config::RouteSettings& route) {
        const auto& keys = route.idempotency;
        return keys && keys->moves() && (keys->store == store || keys->previous_store == store);
    });
}

// Returns true if `entry` could be resolved, so that only its entry in a move's other store can have refused.
bool is_refused_for_twin(const Server& server, const std::string& store, const KeyView& entry,
                         const Resolution& resolution) {
    const bool is_forced =
        entry.phase == idempotency::KeyPhase::kDone && resolution.outcome == Resolution::kForceNotExecuted;
    return (is_forced || idempotency::awaits_decision(entry)) &&
           is_part_of_move(server.snapshot().settings, store);
}

AdminReply resolved_reply(const Server& server, const std::string& store, const KeyView& entry,
                          const Resolution& resolution, Resolved resolved) {
    switch (resolved) {
        case Resolved::kResolved:
            return json_reply(
                {{"id", entry.id.hex()}, {"key", entry.label.key}, {"resolved", outcome_name(resolution)}});
        case Resolved::kAbsent:
            return no_such_key(server, store);
        case Resolved::kNotUnknown:
            if (is_refused_for_twin(server, store, entry, resolution)) {
                return admin_problem(
                    409,
                    "in the move's other store, the key is in flight or has a known outcome. "
                    "If its sidecar was killed, try again in 20 s. If its request had no "
                    "effect, release it with --not-executed --force");
            }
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
        case Resolved::kNoMark:
            return admin_problem(
                409,
                "this is the previous store's copy of a key on an exactly-once route. The new store has no "
                "commit for it, so a retry would still be executed. If the request is still running, look "
                "again later; otherwise use --not-executed, after you have undone anything that your service "
                "did without outrider.mark()");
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
        const Result<std::string> body = supplied_json(request.body);
        if (!body) return body.error();
        return Resolution(Resolution::kExecuted,
                          {static_cast<std::uint16_t>(number), supplied_response(*body)});
    }
    if (outcome == "executed") return Resolution(Resolution::kExecuted);
    if (outcome != "not-executed") return Error{"add ?outcome=executed or ?outcome=not-executed"};
    return Resolution(force ? Resolution::kForceNotExecuted : Resolution::kNotExecuted);
}

void resolve_entry(Server& server, const AdminRequest& request, const Resolution& wanted,
                   const Admin::Done& done) {
    const std::string& name = request.parameters[0];
    const std::string etag = query_parameter(request.query, "if_match");
    with_entry(server, request, done, [=, &server](const KeyView& entry) {
        const auto store = server.stores().find(name);
        if (!store) {
            done(no_such_store(name));
            return;
        }
        if (!etag.empty() && etag != etag_of(entry)) {
            done(admin_problem(409, "the key has changed since it was shown; look at it again"));
            return;
        }
        if (entry.facts.rare().original && !is_part_of_move(server.snapshot().settings, name)) {
            done(
                admin_problem(409,
                              "the key's outcome is also recorded in another store, to which its "
                              "route is moving; resolve it on a sidecar that has previous_store. If you gave "
                              "up the move, name that other store as previous_store first"));
            return;
        }
        Resolution resolution = wanted;
        if (idempotency::Completion& given = resolution.completion; given.response) {
            if (entry.expired_key) {
                done(admin_problem(409, "the key has expired; resolve it without a response"));
                return;
            }
            if (entry.facts.grpc) {
                done(admin_problem(409, "the key belongs to a gRPC call; resolve it without a response"));
                return;
            }
            given.response =
                KeyEntries(server, request).codec().encode(entry.id, given.status, given.response);
        }
        store->resolve(entry.id, resolution, [=, &server](const Result<Resolved>& resolved) {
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
            done(resolved_reply(server, name, entry, resolution, *resolved));
        });
    });
}

Result<KeySearch> parse_key_search(const std::string& query, WallTime now) {
    const auto cursor = percent_decoded(query_parameter(query, "cursor"));
    if (!cursor) return Error{std::string(kBadEscape)};
    const Result<KeyFilter> filter = parse_key_filter(query, now);
    if (!filter) return filter.error();
    const std::string newest = query_parameter(query, "newest");
    const std::uint64_t count = parse_decimal(newest).value_or(0);
    if (!newest.empty() && (count == 0 || count > kNewestKeysMax))
        return Error{fmt::format("?newest takes a number from 1 to {}", kNewestKeysMax)};

    const auto phase = idempotency::parse_state(query_parameter(query, "state"));
    return KeySearch{.query = {.phase = phase, .key = std::nullopt, .cursor = *cursor},
                     .filter = *filter,
                     .newest = count,
                     .steps_max = kPageStepsMax};
}

// Serves ?key=. A browser cannot put every key into a path: it takes "." and ".." for directories.
void find_by_query(Server& server, const AdminRequest& request, const Admin::Done& done) {
    const std::string& name = request.parameters[0];
    const auto key = percent_decoded(query_parameter(request.query, "key"));
    if (!key || key->empty() || request.query.find('&') != std::string::npos) {
        done(admin_problem(400, "?key takes a percent-encoded key or ID, and excludes all other parameters"));
        return;
    }
    const auto respond = [=, &server](const Result<KeyPage>& matches) {
        if (!matches) {
            done(admin_problem(503, matches.error().message));
            return;
        }
        Json out = {{"keys", KeyEntries(server, request).explained(*matches)}};
        if (matches->keys.empty()) {
            out["reasons"] = absence_reasons(server.snapshot().settings, name);
            out["reasons"].push_back(request_id_reason(/*read_all=*/matches->cursor.empty()));
        }
        done(json_reply(out));
    };

    // Request IDs have no index. The few keys that need review are all read, and the others up to a bound.
    const auto has_request_id = [id = *key](const KeyView& entry) {
        return idempotency::parse_request_name(entry.label.request).id == id;
    };
    const auto has_value = KeyEntries(server, request).with_value(*key);
    const KeySearch among_open{
        .query = {.phase = idempotency::KeyPhase::kUnknown, .key = std::nullopt, .cursor = ""},
        .accepts = [=](const KeyView& entry) { return has_request_id(entry) || has_value(entry); }};
    const KeySearch among_all{.query = {}, .steps_max = kPageStepsMax, .accepts = has_request_id};

    using OnPage = std::function<void(Result<KeyPage>)>;
    const auto or_search = [=, &server](const KeySearch& search, const OnPage& then) -> OnPage {
        return [=, &server](const Result<KeyPage>& matches) {
            if (matches && matches->keys.empty()) {
                search_keys(server.stores().find(name), search, then);
            } else {
                respond(matches);
            }
        };
    };
    find_entries(server.stores().find(name), *key, "", or_search(among_open, or_search(among_all, respond)));
}

// Serves ?keys=. A comma inside a key is percent-encoded.
void find_several(Server& server, const AdminRequest& request, const Admin::Done& done) {
    bool is_valid = true;
    http::for_each_parameter(request.query, [&](std::string_view name, std::optional<std::string_view>) {
        is_valid = name == "keys" || name == "state";
        return is_valid;
    });
    std::vector<std::string> names;
    std::istringstream list(query_parameter(request.query, "keys"));
    for (std::string encoded; std::getline(list, encoded, ',');) {
        names.push_back(percent_decoded(encoded).value_or(""));
        is_valid = is_valid && !names.back().empty();
    }
    if (!is_valid || names.empty()) {
        done(admin_problem(
            400, "?keys takes percent-encoded keys or IDs, and excludes all parameters but ?state"));
        return;
    }

    const std::string& name = request.parameters[0];
    find_entries_of_all(server.stores().find(name), std::move(names),
                        idempotency::parse_state(query_parameter(request.query, "state")),
                        [entries = KeyEntries(server, request), done](const Result<KeyPage>& matches) {
                            done(matches ? json_reply({{"keys", entries.plain(*matches)}})
                                         : admin_problem(503, matches.error().message));
                        });
}

bool has_parameter(std::string_view query, std::string_view wanted) {
    bool found = false;
    http::for_each_parameter(query, [&](std::string_view name, std::optional<std::string_view>) {
        found = name == wanted;
        return !found;
    });
    return found;
}

}  // namespace

AdminReply Admin::keys_ui(const AdminRequest& request) {
    const config::Settings& settings = server_.snapshot().settings;
    Json routes = Json::array();
    for (const config::RouteSettings& route : settings.routes) {
        if (route.idempotency) routes.push_back(route.name);
    }
    return keys_page({{"node", settings.node.name},
                      {"service", settings.node.service},
                      {"time", rfc3339(server_.loop().wall())},
                      {"admin", address_text()},
                      {"may_change", request.page_may_change},
                      {"stores", server_.stores().names()},
                      {"routes", routes}});
}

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

    if (has_parameter(request.query, "key")) {
        find_by_query(server_, request, done);
        return;
    }
    if (has_parameter(request.query, "keys")) {
        find_several(server_, request, done);
        return;
    }
    Result<KeySearch> search = parse_key_search(request.query, server_.loop().wall());
    const std::optional<std::string> value = percent_decoded(query_parameter(request.query, "value"));
    if (!search || !value) {
        done(admin_problem(400, search ? std::string(kBadEscape) : search.error().message));
        return;
    }
    if (!value->empty() && !request.from_operator) {
        done(admin_problem(403, "recorded values can be searched only over loopback"));
        return;
    }
    const KeyEntries entries(server_, request);
    if (!value->empty()) search->accepts = entries.with_value(*value);

    search_keys(store, *search, [entries, done, sorted = search->newest != 0](const Result<KeyPage>& page) {
        if (!page) {
            done(admin_problem(503, page.error().message));
            return;
        }
        Json out = {{"keys", sorted ? entries.explained(*page) : entries.plain(*page)}};
        if (!page->cursor.empty()) out["cursor"] = page->cursor;
        done(json_reply(out));
    });
}

void Admin::show_key(const AdminRequest& request, const Done& done) {
    with_entry(server_, request, done, [this, request, done](const KeyView& entry) {
        const Json known = KeyEntries(server_, request).explained(entry);
        if (entry.phase != idempotency::KeyPhase::kDone) {
            done(json_reply(known));
            return;
        }
        // The response shows where it came from. If it cannot be read, the rest is still worth showing. An
        // error may arrive while the server is being destroyed, so that branch must not use the server.
        read_plain_response(
            server_, request, entry, [=, this](const Result<idempotency::KeyResponse>& found) {
                Json out = known;
                if (!found) {
                    out["response_problem"] = found.error().message;
                } else if (found->status == entry.status) {
                    out.update(explain_key(entry, policy_of_entry(server_.snapshot().settings, entry),
                                           source_of(entry, *found), server_.loop().wall()));
                }
                done(json_reply(out));
            });
    });
}

void Admin::show_response(const AdminRequest& request, const Done& done) {
    with_entry(server_, request, done, [this, request, done](const KeyView& entry) {
        read_plain_response(server_, request, entry, [=](const Result<idempotency::KeyResponse>& found) {
            if (found && !found->response) {
                done(admin_problem(409, "the key has no stored response"));
                return;
            }
            const Result<Json> shown =
                found ? response_json(*found, source_of(entry, *found)) : found.error();
            if (!shown) {
                done(admin_problem(shown.error().code == Error::Code::kNotFound ? 409 : 503,
                                   shown.error().message));
                return;
            }
            log_info("store {}: an operator read the stored response of {}", request.parameters[0],
                     entry_text(entry));
            done(json_reply(*shown));
        });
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
