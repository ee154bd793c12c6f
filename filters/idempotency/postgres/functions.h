// Writes the calls of the functions in schema.sql, and reads their results. Pure.
#pragma once

#include <cstdint>
#include <optional>

#include "base/result.h"
#include "filters/idempotency/postgres/statement.h"
#include "filters/idempotency/shared/backend.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency::postgres {

// For requests. A reader returns nothing for a result that schema.sql does not define.

Statement call_claim(const Claim& claim);
std::optional<ClaimReply> read_claim(const Rows& rows, const Digest& key);

Statement call_renew(const Claim& claim, Generation generation);
std::optional<RenewReply> read_renew(const Rows& rows);

Statement call_settle(const Settlement& settlement);
// With `released_before`, an earlier command may have deleted the claim already.
std::optional<SettleReply> read_settle(const Rows& rows, bool released_before);

Statement call_overtake(const Digest& person);
bool read_overtake(const Rows& rows);

// For the main thread.

Statement call_inspect(const Digest& key);
Result<KeyView> read_inspect(const Rows& rows);

// `after` is the query's cursor.
Statement call_list(const KeyQuery& query, const std::optional<Digest>& after);
Result<KeyPage> read_list(const Rows& rows);

Statement call_resolve(const Digest& key, Resolution resolution);
Result<Resolved> read_resolve(const Rows& rows);

struct Survey {
    std::uint64_t unknown = 0;
    bool fsync = true;
};
Statement call_survey();
Result<Survey> read_survey(const Rows& rows);

Statement call_delete_expired(std::uint32_t rows_max);
Result<std::uint64_t> read_delete_expired(const Rows& rows);

}  // namespace outrider::idempotency::postgres
