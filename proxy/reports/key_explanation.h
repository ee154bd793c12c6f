// Tells an operator in plain words what an entry of a key store means, so that the admin UI and `outrider
// keys` say the same. The code does no I/O.
//
// The sentences describe the rules of filters/idempotency/rules/rules.h and proxy/idempotency/claim_step.h,
// and decide nothing. Times in them are in RFC 3339, which the admin UI converts to local time.
#pragma once

#include <optional>
#include <string>

#include "config/settings/settings.h"
#include "filters/idempotency/rules/key_policy.h"
#include "filters/idempotency/stores/store.h"
#include "proxy/reports/key_response.h"

namespace outrider::proxy {

// Returns the policy that a retry would meet. Returns nullopt if the entry's route has been removed, or
// belongs to another service that shares the store.
std::optional<idempotency::KeyPolicy> policy_of_entry(const config::Settings& settings,
                                                      const idempotency::KeyView& entry);

// Returns a text that changes when the entry is claimed again, completed or resolved.
std::string etag_of(const idempotency::KeyView& entry);

// Returns the members to add to entry_json(): `happened`, `retry`, `source`, `etag` and `resolutions`. The
// last one says for each outcome whether it is `allowed`, and has its consequence or obstacle as `text`.
// `source` is nullopt if the key is not done, or its response was not read.
Json explain_key(const idempotency::KeyView& entry, std::optional<idempotency::KeyPolicy> policy,
                 std::optional<KeySource> source, WallTime now);

// Lists the reasons why the store may have no entry for a key, each with a `title` and a `text`. A store
// keeps no trace of an absent key, so it cannot tell which reason applies.
Json absence_reasons(const config::Settings& settings, const std::string& store);

// Returns one more such reason, for a search that also took its text for a request ID. `read_all` says
// whether that search reached the store's end.
Json request_id_reason(bool read_all);

}  // namespace outrider::proxy
