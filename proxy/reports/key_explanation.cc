#include "proxy/reports/key_explanation.h"

#include <algorithm>
#include <vector>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/units.h"
#include "proxy/idempotency/request_policy.h"
#include "proxy/reports/key_search.h"

namespace outrider::proxy {

namespace {
namespace key_explanation {
using idempotency::KeyPhase;
using idempotency::KeyPolicy;
using idempotency::KeyView;

std::string attempt_end_text(const KeyView& entry) {
    // Round up as entry_json() does.
    return rfc3339({entry.attempt_end.unix_micros + 999'999});
}

bool is_grpc(const KeyView& entry) {
    return entry.facts.grpc;
}

std::string how_it_completed(const KeyView& entry, std::optional<KeySource> source) {
    if (source == KeySource::kMark) {
        return entry.status == 0
                   ? "The service committed the request with outrider.mark(), but its response was lost."
                   : fmt::format(
                         "The service committed the request, and passed a {} response to outrider.mark().",
                         entry.status);
    }
    if (entry.facts.rare().found)
        return "The response was lost, but the route's lookup found the request in the service.";
    if (source == KeySource::kOperator) {
        return entry.status == 0
                   ? "An operator resolved the request as executed, without a response."
                   : fmt::format("An operator resolved the request as executed, and supplied a {} response.",
                                 entry.status);
    }
    if (entry.status == 0) return "The request was executed, but its response was lost.";
    // Every gRPC response has the HTTP status 200, even that of a failed call.
    if (is_grpc(entry) && entry.status == 200)
        return "The service responded to the gRPC call. The response's grpc-status says whether the call "
               "succeeded.";
    if (!source) return fmt::format("The request completed with status {}.", entry.status);
    return fmt::format("The service responded with {}.", entry.status);
}

std::string what_happened(const KeyView& entry, std::optional<KeySource> source) {
    if (entry.phase == KeyPhase::kInFlight)
        return "The request is in progress. Outrider is waiting for the service's response.";
    if (entry.phase == KeyPhase::kUnknown)
        return fmt::format("The request may or may not have taken effect, because {}.{}", cause_text(entry),
                           entry.expired_key ? " Its key has expired without a review." : "");

    std::string text = how_it_completed(entry, source);
    if (entry.needs_review()) {
        return (is_grpc(entry) ? "The gRPC call failed." : text) +
               " That is a server error, which does not show whether the request took effect, and it has "
               "blocked a retry.";
    }
    const bool confirmed = entry.facts.review == idempotency::Review::kDone;
    if (confirmed && source == KeySource::kService)
        text += " An operator has confirmed that the request took effect.";
    if (entry.status != 0 && !entry.replayable)
        text += " The response is not stored: it was too large, or the store had no space for it.";
    return text;
}

std::string retry_without_response(std::optional<KeyPolicy> policy) {
    if (policy == KeyPolicy::kWebhook) return "A retry gets an empty 2xx response, and is not executed.";
    return "A retry gets 409 `done`, which tells the client that the request was executed. It is not "
           "executed again.";
}

std::string retry_of_unknown(const KeyView& entry, std::optional<KeyPolicy> policy, WallTime now) {
    if (!policy) {
        return "This sidecar does not have the key's route. With the default `on_unknown`, a retry gets 409 "
               "`unknown`, and is not executed.";
    }
    constexpr const char* kExecutedAgain = "The next retry is executed again.";
    switch (*policy) {
        case KeyPolicy::kAtMostOnce:
        case KeyPolicy::kExactlyOnce:
            return "A retry gets 409 `unknown`, and is not executed, until you resolve the key or it "
                   "expires.";
        case KeyPolicy::kDeduplicated:
            return "The next retry is forwarded again, because the upstream deduplicates it.";
        case KeyPolicy::kReexecute:
            if (now.unix_micros >= entry.attempt_end.unix_micros) return kExecutedAgain;
            return "A retry waits or gets 409 until " + attempt_end_text(entry) +
                   ". After that, it is executed again.";
        case KeyPolicy::kWebhook:
        case KeyPolicy::kContent:
            return "A retry is rejected until " + attempt_end_text(entry) +
                   ". After that, it is executed again.";
    }
    return "";
}

std::string what_a_retry_gets(const KeyView& entry, std::optional<KeyPolicy> policy, WallTime now) {
    if (entry.expired_key) return "A retry is executed as a new request.";
    if (entry.facts.rare().trial)
        return "During the trial, a retry is executed. Afterward, this key counts like any other.";
    if (entry.facts.rare().lookup != 0 && (entry.phase == KeyPhase::kUnknown || entry.needs_review())) {
        return "If the route's lookup is proven, a retry makes Outrider ask the service, and the answer may "
               "finish the key. Otherwise, the retry is not executed.";
    }
    if (entry.phase == KeyPhase::kUnknown) return retry_of_unknown(entry, policy, now);
    if (entry.phase == KeyPhase::kInFlight)
        return "A retry waits for the original request's response, or gets 409 if it cannot wait that long.";
    if (policy == KeyPolicy::kContent)
        return "An identical request from the same user is not executed, unless that user has sent another "
               "write since.";
    if (!entry.replayable) return retry_without_response(policy);
    if (is_grpc(entry) && entry.status == 200)
        return "A retry gets the stored gRPC response, and is not executed.";
    return fmt::format("{} gets the stored {} response, and is not executed.",
                       entry.status / 100 == 4 ? "An identical retry" : "A retry", entry.status);
}

Json refused(std::string_view why) {
    return {{"allowed", false}, {"text", why}};
}

Json as_executed(const KeyView& entry, std::optional<KeyPolicy> policy) {
    if (entry.phase == KeyPhase::kInFlight) return refused("The request is still in progress.");
    if (entry.phase == KeyPhase::kDone && !entry.needs_review())
        return refused("The outcome is already known.");
    return {{"allowed", true},
            {"text", entry.needs_review() && entry.replayable
                         ? "The key no longer needs review. A retry still gets the stored server error."
                         : retry_without_response(policy)},
            {"takes_response", !is_grpc(entry)}};
}

Json as_not_executed(const KeyView& entry, WallTime now) {
    if (entry.phase == KeyPhase::kInFlight) return refused("The request is still in progress.");
    if (entry.phase == KeyPhase::kUnknown && now.unix_micros < entry.attempt_end.unix_micros)
        return refused("The service may still execute the request until " + attempt_end_text(entry) + ".");
    return {
        {"allowed", true},
        {"text", fmt::format("The key {} deleted, and the next retry is executed. If the original request "
                             "did take effect, it will be executed twice.",
                             entry.replayable ? "and its stored response are" : "is")},
        {"force", entry.phase == KeyPhase::kDone && !entry.needs_review()}};
}

void add_once(std::vector<std::string>& list, const std::string& text) {
    if (!contains(list, text)) list.push_back(text);
}

}  // namespace key_explanation
}  // namespace

std::optional<idempotency::KeyPolicy> policy_of_entry(const config::Settings& settings,
                                                      const idempotency::KeyView& entry) {
    const idempotency::RequestName request = idempotency::parse_request_name(entry.label.request);
    const auto route = std::ranges::find(settings.routes, entry.label.route, &config::RouteSettings::name);
    if (route == settings.routes.end() || !route->idempotency) return std::nullopt;
    // Without node.service, a label has the route's namespace instead.
    const std::string& service = settings.node.service;
    if (request.service != (service.empty() ? route->idempotency->key_namespace : service))
        return std::nullopt;
    // A content-based entry has its user's digest in place of a key.
    const bool from_content = route->idempotency->content() && idempotency::parse_digest(entry.label.key);
    return key_policy_of(*route, request.method,
                         {.from_content = from_content, .deduplicated = route->upstream_deduplicates});
}

std::string etag_of(const idempotency::KeyView& entry) {
    return fmt::format("{}-{:x}-{}-{}-{}", entry.generation, entry.token.value, state_name(entry.phase),
                       entry.status, static_cast<int>(entry.facts.review));
}

Json explain_key(const idempotency::KeyView& entry, std::optional<idempotency::KeyPolicy> policy,
                 std::optional<KeySource> source, WallTime now) {
    Json out = Json::object();
    if (source) out["source"] = source_name(*source);
    out["happened"] = key_explanation::what_happened(entry, source);
    out["retry"] = key_explanation::what_a_retry_gets(entry, policy, now);
    out["etag"] = etag_of(entry);
    out["resolutions"] = {{"executed", key_explanation::as_executed(entry, policy)},
                          {"not-executed", key_explanation::as_not_executed(entry, now)}};
    if (entry.expired_key) {
        const Json dismissal = {{"allowed", true},
                                {"text", "The note leaves this list. No retry is affected."}};
        out["resolutions"] = {{"executed", dismissal}, {"not-executed", dismissal}};
    }
    return out;
}

Json absence_reasons(const config::Settings& settings, const std::string& store) {
    std::vector<std::string> ttls;
    std::vector<std::string> statuses;
    for (const config::RouteSettings& route : settings.routes) {
        if (!route.idempotency || route.idempotency->store != store) continue;
        key_explanation::add_once(ttls, to_string(route.idempotency->key_ttl()));
        for (const std::string& status : route.idempotency->not_executed)
            key_explanation::add_once(statuses, status);
        if (route.idempotency->webhook()) key_explanation::add_once(statuses, "a webhook's errors");
        if (route.idempotency->on_unknown == config::OnUnknown::kExactlyOnce)
            key_explanation::add_once(statuses, "an error without a committed mark");
    }
    const auto in_parentheses = [](const std::vector<std::string>& list) {
        return list.empty() ? "" : " (" + joined(list, ", ") + ")";
    };

    const auto own = std::ranges::find(settings.stores, store, &config::StoreSettings::name);
    const bool is_local = own != settings.stores.end() && !config::is_shared(own->kind);
    const bool is_volatile = is_local && own->kind == config::StoreKind::kMemory;
    Json out = Json::array();
    const auto add = [&](const char* title, const std::string& text) {
        out.push_back({{"title", title}, {"text", text}});
    };
    add("It has expired",
        "A key is deleted after its route's `ttl`" + in_parentheses(ttls) + "." +
            (is_volatile ? " A memory store also loses its keys when the sidecar restarts." : "") +
            " The access log still shows the request.");
    add("It was never seen",
        std::string(
            "The request did not arrive, had another key, or matched a route without idempotency keys.") +
            (is_local ? " This store has only the keys of this replica, so also look at the others." : ""));
    add("Its status is not stored",
        "Outrider frees the key if the request could not be sent to the service, or if the response means "
        "that "
        "it was not executed" +
            in_parentheses(statuses) + ".");
    add("It was released", "An operator resolved it as not executed. The sidecar's log records that.");
    return out;
}

Json request_id_reason(bool read_all) {
    return {
        {"title", "It is a request ID"},
        {"text",
         fmt::format(
             "A key has only the ID of the request that claimed it, and not those of its retries.{} "
             "Find the request in the access log, and search for its `key_id`.",
             read_all ? "" : " This store is also too large to search all completed keys by request ID.")}};
}

}  // namespace outrider::proxy
