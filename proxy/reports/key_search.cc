#include "proxy/reports/key_search.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include <fmt/core.h>

namespace outrider::proxy {

namespace {
using idempotency::KeyPage;
using idempotency::KeyPhase;
using idempotency::KeyView;

constexpr std::size_t kMatchesMax = 100;

struct RunningSearch {
    // The pointer is weak, because the store may call back with an error while it is being destroyed.
    std::weak_ptr<idempotency::Store> store;
    KeySearch search;
    std::function<void(Result<KeyPage>)> done;
    std::vector<KeyView> found{};
    std::set<idempotency::Digest> seen{};
    std::size_t steps = 0;
    std::map<std::string, std::size_t> found_per_key{};
};

void keep_newest_keys(RunningSearch& running) {
    std::vector<KeyView>& found = running.found;
    std::ranges::stable_sort(found, std::greater(),
                             [](const KeyView& key) { return key.claimed.unix_micros; });
    for (; found.size() > running.search.newest; found.pop_back())
        running.seen.erase(found.back().id);
}

void take_step(const std::shared_ptr<RunningSearch>& running) {
    const auto store = running->store.lock();
    if (!store) {
        running->done(Error{"the store is closed"});
        return;
    }
    store->list(running->search.query, [running](Result<KeyPage> page) {
        if (!page) {
            running->done(std::move(page));
            return;
        }
        KeySearch& search = running->search;
        for (KeyView& entry : page->keys) {
            if (!search.filter.matches(entry) || running->seen.contains(entry.id)) continue;
            if (search.accepts && !search.accepts(entry)) continue;
            if (search.per_key_max != 0) {
                std::size_t& count = running->found_per_key[entry.label.key];
                if (count == search.per_key_max) continue;
                ++count;
            }
            running->seen.insert(entry.id);
            running->found.push_back(std::move(entry));
        }
        if (search.newest != 0) keep_newest_keys(*running);

        ++running->steps;
        const bool is_full = search.newest == 0 && running->found.size() >= search.keys_max;
        if (page->cursor.empty() || is_full || running->steps >= search.steps_max) {
            running->done(KeyPage{std::move(running->found), std::move(page->cursor)});
            return;
        }
        search.query.cursor = std::move(page->cursor);
        take_step(running);
    });
}

// Looks up each name as an id, and then searches for the remaining names as idempotency keys.
struct RunningLookup : std::enable_shared_from_this<RunningLookup> {
    RunningLookup(std::weak_ptr<idempotency::Store> in, std::vector<std::string> wanted,
                  std::optional<KeyPhase> in_phase, std::string of_route,
                  std::function<void(Result<KeyPage>)> on_done)
        : store(std::move(in)),
          names(std::move(wanted)),
          phase(in_phase),
          route(std::move(of_route)),
          done(std::move(on_done)) {}

    std::weak_ptr<idempotency::Store> store;
    std::vector<std::string> names;  // not yet tried as ids
    std::optional<KeyPhase> phase;
    std::string route;
    std::function<void(Result<KeyPage>)> done;
    std::vector<std::string> keys;  // not yet searched for
    KeyPage found;

    void advance() {
        for (; !names.empty() && !idempotency::parse_digest(names.back()); names.pop_back())
            keys.push_back(std::move(names.back()));
        const auto open = store.lock();
        if (!open) {
            done(Error{"the store is closed"});
        } else if (!names.empty()) {
            open->inspect(*idempotency::parse_digest(names.back()),
                          std::bind_front(&RunningLookup::on_inspected, shared_from_this()));
        } else if (!keys.empty()) {
            search_keys(open, take_search(*open),
                        std::bind_front(&RunningLookup::on_searched, shared_from_this()));
        } else {
            done(std::move(found));
        }
    }

    KeySearch take_search(const idempotency::Store& open) {
        KeySearch search{.query = {.phase = phase, .key = std::nullopt, .cursor = ""},
                         .filter = {.route = route},
                         .keys_max = kMatchesMax};
        if (open.shares_key_searches(keys.size(), phase)) {
            search.query.any_key = std::exchange(keys, {});
            // One key with many entries must not end the search for the others.
            search.keys_max = std::numeric_limits<std::size_t>::max();
            search.per_key_max = kMatchesMax;
        } else {
            search.query.key = std::move(keys.back());
            keys.pop_back();
        }
        return search;
    }

    void on_inspected(Result<KeyView> entry) {
        if (!entry) {
            done(entry.error());
            return;
        }
        if (entry->phase == KeyPhase::kAbsent) {
            keys.push_back(names.back());
        } else {
            entry->id = *idempotency::parse_digest(names.back());
            found.keys.push_back(std::move(*entry));
        }
        names.pop_back();
        advance();
    }

    void on_searched(Result<KeyPage> page) {
        if (!page) {
            done(std::move(page));
            return;
        }
        std::ranges::move(page->keys, std::back_inserter(found.keys));
        advance();
    }
};

std::string ascii_quoted(std::string_view text) {
    return Json(text).dump(-1, ' ', /*ensure_ascii=*/true, Json::error_handler_t::replace);
}

}  // namespace

void search_keys(const std::shared_ptr<idempotency::Store>& store, KeySearch search,
                 std::function<void(Result<KeyPage>)> done) {
    take_step(std::make_shared<RunningSearch>(RunningSearch{store, std::move(search), std::move(done)}));
}

void find_entries(const std::shared_ptr<idempotency::Store>& store, const std::string& name,
                  const std::string& route, std::function<void(Result<KeyPage>)> done) {
    std::make_shared<RunningLookup>(store, std::vector{name}, std::nullopt, route, std::move(done))
        ->advance();
}

void find_entries_of_all(const std::shared_ptr<idempotency::Store>& store, std::vector<std::string> names,
                         std::optional<KeyPhase> phase, std::function<void(Result<KeyPage>)> done) {
    std::make_shared<RunningLookup>(store, std::move(names), phase, "", std::move(done))->advance();
}

std::string_view cause_text(const KeyView& entry) {
    if (entry.needs_review() || (entry.expired_key && entry.status != 0))
        return "the service responded with a server error, which has blocked a retry";
    switch (entry.why) {
        case idempotency::UnknownReason::kAborted:
            return "the connection to the service was lost";
        case idempotency::UnknownReason::kLeasePassed:
            return "its sidecar was lost, or got no response in time";
        case idempotency::UnknownReason::kRestart:
            return "the sidecar restarted before the response arrived";
        case idempotency::UnknownReason::kUnmarked:
            return "the service responded with a 2xx but did not call outrider.mark()";
        case idempotency::UnknownReason::kEarlyMark:
            return "the service called outrider.mark() before any write and did not respond with a 2xx";
        case idempotency::UnknownReason::kFailover:
            return "PostgreSQL lost the response in a failover, and may have lost the service's writes too";
        case idempotency::UnknownReason::kClientLeft:
            return "the client disconnected during its upload, and the service may have used a part of it";
        case idempotency::UnknownReason::kAbandoned:
            return "the client disconnected during a trial, before the response arrived";
    }
    return "";
}

Json entry_json(const std::string& store, const KeyView& entry) {
    const idempotency::RequestName request = idempotency::parse_request_name(entry.label.request);
    Json out = {{"id", entry.id.hex()},
                {"store", store},
                {"route", entry.label.route},
                {"key", entry.label.key},
                {"service", request.service},
                {"method", request.method},
                {"path", request.path},
                {"request_id", request.id},
                {"state", entry.expired_key ? "expired" : state_name(entry.phase)}};
    if (request.path.size() == idempotency::RequestName::kPathMax) out["path_may_be_cut"] = true;
    if (entry.facts.grpc) out["grpc"] = true;
    if (entry.facts.rare().trial) out["trial"] = true;
    out["key_digest"] = idempotency::client_key_digest(entry.label.key).hex();
    if (entry.phase == KeyPhase::kUnknown || entry.needs_review()) out["cause"] = cause_text(entry);
    if (entry.phase == KeyPhase::kDone) {
        if (entry.status != 0) out["status"] = entry.status;
        out["replayable"] = entry.replayable;
        if (entry.replayable) out["response_bytes"] = entry.response_bytes;
    }
    out["generation"] = entry.generation;
    out["claimed"] = rfc3339(entry.claimed);
    const auto add_event = [&](const char* name, std::chrono::microseconds after_claim) {
        if (after_claim.count() != 0) out[name] = rfc3339({entry.claimed.unix_micros + after_claim.count()});
    };
    add_event("responded", entry.facts.responded_after);
    add_event("resolved", entry.facts.rare().resolved_after);
    if (entry.lease_end) out["lease_end"] = rfc3339(*entry.lease_end);
    // The time is rounded up to a whole second, so that the deadline has really passed at the time shown.
    if (entry.phase != KeyPhase::kDone && !entry.expired_key)
        out["attempt_end"] = rfc3339({entry.attempt_end.unix_micros + 999'999});
    out["expires"] = rfc3339(entry.expires);
    return out;
}

std::string entry_text(const KeyView& entry) {
    const idempotency::KeyLabel& label = entry.label;
    const idempotency::RequestName request = idempotency::parse_request_name(label.request);
    std::string target;
    if (!request.method.empty())
        target = ", " + ascii_quoted(fmt::format("{} {}", request.method, request.path));
    if (!request.service.empty()) target += " of service " + ascii_quoted(request.service);
    return fmt::format("{}key {} (route {}, request {}{}, claimed {}, id {})",
                       entry.expired_key ? "expired " : "", ascii_quoted(label.key),
                       ascii_quoted(label.route), ascii_quoted(request.id), target, rfc3339(entry.claimed),
                       entry.id.hex());
}

}  // namespace outrider::proxy
