#include "filters/idempotency/postgres/functions.h"

#include <algorithm>
#include <chrono>
#include <memory>
#include <string>
#include <string_view>
#include <variant>

namespace outrider::idempotency::postgres {
namespace {

// One step of a listing examines this many rows.
constexpr std::uint32_t kListRows = 2000;

constexpr const char* kClaimSql =
    "SELECT * FROM outrider.claim($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)";
constexpr const char* kClaimContentSql =
    "SELECT * FROM outrider.claim_content($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)";

std::string_view word_of(OnUnknown policy) {
    switch (policy) {
        case OnUnknown::kReject:
            return "reject";
        case OnUnknown::kReexecute:
            return "reexecute";
        case OnUnknown::kRelease:
            return "release";
        case OnUnknown::kFence:
            return "fence";
    }
    return {};
}

std::string_view word_of(const Report& report) {
    if (std::holds_alternative<Completed>(report)) return "completed";
    return std::holds_alternative<Released>(report) ? "released" : "aborted";
}

UnknownReason reason_of(std::string_view cause) {
    if (cause == "unmarked") return UnknownReason::kUnmarked;
    if (cause == "early") return UnknownReason::kEarlyMark;
    return cause == "aborted" ? UnknownReason::kAborted : UnknownReason::kLeasePassed;
}

KeyView view_of(const Row& row) {
    const auto time = [&](int column) { return WallTime{static_cast<std::int64_t>(row.number(column))}; };
    KeyView view;
    const std::string_view id = row.bytes(0).substr(0, Digest::kSize);
    std::copy(id.begin(), id.end(), view.id.bytes.begin());
    view.label = {std::string(row.bytes(1)), std::string(row.bytes(2)), std::string(row.bytes(3))};
    view.phase = parse_state(row.bytes(4)).value_or(KeyPhase::kAbsent);
    if (view.phase == KeyPhase::kUnknown) view.why = reason_of(row.bytes(5));
    view.status = static_cast<std::uint16_t>(row.number(6));
    view.replayable = row.boolean(7);
    view.generation = row.number(8);
    view.claimed = time(9);
    view.attempt_end = time(10);
    view.expires = time(11);
    if (view.phase == KeyPhase::kInFlight) view.lease_end = time(12);
    view.response_bytes = row.number(13);
    return view;
}

}  // namespace

Statement call_claim(const Claim& claim) {
    const KeyedRequest& request = claim.request;
    // If a crash loses a fenced claim, its mark fails. The commit of a mark flushes the claim too.
    Statement statement(request.person ? kClaimContentSql : kClaimSql,
                        claim.policy.on_unknown == OnUnknown::kFence ? Flush::kNo : Flush::kYes);
    statement.bytes(request.key.raw()).bytes(request.fingerprint.raw()).bytes(request.operation.raw());
    statement.bigint(claim.token.value);
    statement.bytes(request.label.route).bytes(request.label.key).bytes(request.label.request_id);
    statement.bytes(word_of(claim.policy.on_unknown));
    statement.micros(claim.policy.lease).micros(claim.policy.attempt).micros(claim.policy.window);
    statement.boolean(claim.policy.window_from_response).go_last();
    if (request.person) statement.boolean(request.saw_in_flight).micros(claim.policy.stale_after);
    return statement;
}

std::optional<ClaimReply> read_claim(const Rows& rows, const Digest& key) {
    const Row row = rows[0];
    const std::string_view result = row.bytes(0);
    const auto status = static_cast<std::uint16_t>(row.number(6));
    if (result == "claimed")
        return Claimed{Generation{row.number(1)}, row.boolean(2), std::string(row.bytes(3))};
    if (result == "in_flight") return InFlight{.key = key};
    if (result == "busy") return InFlight{.key = key, .only_locked = true};
    if (result == "unknown")
        return Unknown{reason_of(row.bytes(4)), std::chrono::microseconds(row.number(5))};
    if (result == "replay") {
        return Replay{status, std::make_shared<const StoredResponse>(
                                  StoredResponse{std::string(row.bytes(7)), std::string(row.bytes(8))})};
    }
    if (result == "done") return DoneWithoutResponse{status};
    if (result == "mismatch") return Mismatch{};
    if (result == "other_credentials") return OtherCredentials{};
    return std::nullopt;
}

// A renewal that a crash loses only ends the lease sooner.
Statement call_renew(const Claim& claim, Generation generation) {
    Statement statement("SELECT outrider.renew($1, $2, $3, $4)", Flush::kNo);
    statement.bytes(claim.request.key.raw()).bigint(claim.token.value).bigint(generation.value);
    statement.micros(claim.policy.lease);
    return statement;
}

std::optional<RenewReply> read_renew(const Rows& rows) {
    const std::string_view result = rows[0].bytes(0);
    if (result == "renewed") return Renewed{};
    if (result == "lost") return NotRenewed{};
    return std::nullopt;
}

Statement call_settle(const Settlement& settlement) {
    const KeyedRequest& request = settlement.claim.request;
    const IdempotencyPolicy& policy = settlement.claim.policy;
    const auto* const completed = std::get_if<Completed>(&settlement.report);
    const Completion completion = completed != nullptr ? completed->completion : Completion{};

    Statement statement(
        "SELECT outrider.settle($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15)",
        Flush::kYes);
    statement.bytes(request.key.raw())
        .bigint(settlement.claim.token.value)
        .bigint(settlement.generation.value);
    statement.bytes(word_of(settlement.report)).integer(completion.status);
    if (completion.response != nullptr) {
        statement.bytes(completion.response->headers).bytes(completion.response->body);
    } else {
        statement.optional_bytes(std::nullopt).optional_bytes(std::nullopt);
    }
    statement.boolean(completion.rejected).bytes(request.fingerprint.raw()).bytes(request.operation.raw());
    statement.bytes(request.label.route).bytes(request.label.key).bytes(request.label.request_id);
    const Duration window_left = policy.window_from_response
                                     ? policy.window
                                     : std::max(policy.window, policy.attempt) - settlement.age;
    // Without on_unknown, a lost claim is not restored.
    statement.optional_bytes(request.person ? std::nullopt : std::optional(word_of(policy.on_unknown)));
    statement.micros(window_left);
    return statement;
}

std::optional<SettleReply> read_settle(const Rows& rows, bool released_before) {
    const std::string_view result = rows[0].bytes(0);
    if (result == "stored") return Settled::kRecorded;
    if (result == "done") return Settled::kRecordedWithoutResponse;
    if (result == "released") return Settled::kReleased;
    if (result == "unknown") return Settled::kUnknown;
    if (result == "unmarked") return Settled::kUnmarked;
    if (result == "early") return Settled::kEarlyMark;
    if (result == "lost") return released_before ? Settled::kReleased : Settled::kTooLate;
    if (result == "busy") return Busy{};
    return std::nullopt;
}

// A crash may lose this commit, but it also disconnects the sidecars (shared/client.h).
Statement call_overtake(const Digest& person) {
    return Statement("SELECT outrider.overtake($1)", Flush::kNo).bytes(person.hex());
}

bool read_overtake(const Rows& rows) {
    return rows[0].boolean(0);
}

Statement call_inspect(const Digest& key) {
    return Statement("SELECT * FROM outrider.inspect($1)").bytes(key.raw());
}

// Without a row, the view is that of an absent key.
Result<KeyView> read_inspect(const Rows& rows) {
    return view_of(rows[0]);
}

Statement call_list(const KeyQuery& query, const std::optional<Digest>& after) {
    return Statement("SELECT * FROM outrider.list($1, $2, $3, $4)")
        .optional_bytes(query.phase ? std::optional(state_name(*query.phase)) : std::nullopt)
        .optional_bytes(query.key)
        .optional_bytes(after ? std::optional(after->raw()) : std::nullopt)
        .integer(kListRows);
}

Result<KeyPage> read_list(const Rows& rows) {
    KeyPage page;
    for (int i = 0; i < rows.size(); ++i) {
        if (rows[i].bytes(4) == "more") {
            page.cursor = view_of(rows[i]).id.hex();
        } else {
            page.keys.push_back(view_of(rows[i]));
        }
    }
    return page;
}

Statement call_resolve(const Digest& key, Resolution resolution) {
    return Statement("SELECT outrider.resolve($1, $2, $3)", Flush::kYes)
        .bytes(key.raw())
        .boolean(resolution == Resolution::kExecuted)
        .boolean(resolution == Resolution::kForceNotExecuted);
}

Result<Resolved> read_resolve(const Rows& rows) {
    const std::string_view result = rows[0].bytes(0);
    if (result == "resolved") return Resolved::kResolved;
    if (result == "absent") return Resolved::kAbsent;
    if (result == "not_unknown") return Resolved::kNotUnknown;
    if (result == "too_early") return Resolved::kTooEarly;
    return Error{"an open transaction is changing this key; look at the key again"};
}

Statement call_survey() {
    return Statement("SELECT outrider.count_unknown(), current_setting('fsync') = 'on'");
}

Result<Survey> read_survey(const Rows& rows) {
    return Survey{rows[0].number(0), rows[0].boolean(1)};
}

Statement call_delete_expired(std::uint32_t rows_max) {
    return Statement("SELECT outrider.delete_expired($1)").integer(rows_max);
}

Result<std::uint64_t> read_delete_expired(const Rows& rows) {
    return rows[0].number(0);
}

}  // namespace outrider::idempotency::postgres
