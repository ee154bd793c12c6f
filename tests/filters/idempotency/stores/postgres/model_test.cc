// Compares the functions in schema.sql with rules/rules.h. Random operations on a few keys, under a test
// clock, must give the same results and leave the same state in both. The rules know neither marks nor lost
// claims, so integration/idempotency/test_postgres_schema.py tests those.
#include <array>
#include <map>
#include <set>

#include <fmt/format.h>
#include <gtest/gtest.h>

#include "base/random.h"
#include "filters/idempotency/rules/rules.h"
#include "filters/idempotency/stores/postgres/functions.h"
#include "filters/idempotency/stores/shared/duplicates.h"
#include "tests/base/draw.h"
#include "tests/filters/idempotency/stores/postgres/server.h"

namespace outrider::idempotency::test::postgres_model_test {
namespace {

using namespace std::chrono_literals;

// The clock starts after the server did, because the schema spares the leases from before its start.
constexpr std::int64_t kEpoch = 7'000'000'000'000'000;  // microseconds
constexpr const char* kTestClock =
    "CREATE OR REPLACE FUNCTION outrider.clock() RETURNS timestamptz LANGUAGE sql STABLE "
    "AS $$ SELECT to_timestamp(7000000000) + outrider.duration(current_setting('test.now')::bigint) $$";

std::int64_t micros_at(Instant at) {
    return kEpoch + at.time_since_epoch() / 1us;
}

using Seen = std::map<std::string, std::uint64_t>;  // by outcome

class Comparison {
  public:
    // Each of `callers` has its own id for each client key.
    Comparison(PostgresServer& server, std::uint64_t seed, std::uint64_t callers, Seen& seen)
        : server_(server), random_(seed), callers_(callers), seen_(seen) {}

    void step() {
        now_ +=
            std::chrono::milliseconds(random_.below(10) == 0 ? random_.below(20'000) : random_.below(200));
        server_.execute(fmt::format("SET test.now = {}", micros_at(now_) - kEpoch));
        enum Action { kClaim, kSettle, kRenew, kResolve, kDelete };
        const Action action = draw_case<Action>(
            random_, {{kClaim, 20}, {kSettle, 12}, {kRenew, 3}, {kResolve, 6}, {kDelete, 1}});
        if (action == kClaim || granted_.empty()) {
            arrives();
        } else if (action == kSettle) {
            settles(pick_owner());
        } else if (action == kRenew) {
            renews(pick_owner());
        } else if (action == kResolve) {
            resolves(pick_owner().claim.request.key);
        } else {
            server_.run(postgres::call_delete_expired(100));
        }
        compare_keys();
        if (random_.below(4) == 0) compare_unresolved();
    }

  private:
    struct Granted {
        Claim claim;
        Owner owner;
    };

    bool one_in(std::uint64_t times) { return random_.below(times) == 0; }
    void count(const std::string& command, auto outcome) {
        ++seen_[fmt::format("{} {}", command, static_cast<std::size_t>(outcome))];
    }
    std::string_view draw_digest() { return one_in(5) ? "" : one_in(4) ? "bb" : "aa"; }

    KeyedRequest draw_request() {
        const bool uuid = callers_ > 2 || one_in(2);
        const std::string client_key = uuid ? "8f1c2a4e-52d3-4b7a-9c60-1e5d7f3a9b42" : "order-1";
        const std::uint64_t caller = random_.below(callers_);
        // Most callers share their path with one other caller.
        const std::string path = fmt::format("/pay/{}", one_in(12) ? 99 : caller / 2);
        const std::string partition = one_in(16) ? "other" : "same";
        const Digest shared = key_digest({}, "shared", client_key);
        const Digest fingerprint = request_fingerprint("POST", path, std::nullopt, one_in(4) ? "2" : "1");
        const std::string id = std::to_string(random_.next());
        const RequestName name{.id = id,
                               .grpc = one_in(4),
                               .method = "POST",
                               .path = path,
                               .service = "the shop",
                               .headers = draw_digest(),
                               .sender = draw_digest()};
        return {.key = key_digest({}, std::to_string(caller), client_key),
                .fingerprint = fingerprint,
                .operation = operation_digest(shared, fingerprint, partition),
                .exclusive_template = uuid ? operation_template(shared, partition) : "",
                .label = {.route = "route", .key = client_key, .request = to_text(name)}};
    }

    // A duplicate gets Conflict instead of Wait, because waiting is not the server's job.
    IdempotencyPolicy draw_policy() {
        return {
            .ttl = callers_ > 2 ? 120s : 40s,
            .attempt = one_in(4) ? 60s : 10s,
            .lease = one_in(4) ? 30s : 5s,
            .in_flight = InFlightPolicy::kConflict,
            .on_lost_owner = std::array{OnLostOwner::kReject, OnLostOwner::kReexecute, OnLostOwner::kRelease,
                                        OnLostOwner::kDeduplicated}[random_.below(4)],
            .ttl_from_response = one_in(4)};
    }

    // Returns the other key that holds the request's operation, or else its UUID.
    std::optional<Digest> holder_for(const KeyedRequest& request) {
        for (const auto& [id, key] : keys_) {
            if (id != request.key && key.holds_operation() && !key.expired(now_) &&
                key.operation == request.operation)
                return id;
        }
        for (const auto& [id, key] : keys_) {
            if (id == request.key || !holds_uuid_of(key, request, now_)) continue;
            ++seen_["held UUID"];
            return id;
        }
        return std::nullopt;
    }

    // Does what a store must do with the rules. A granted claim takes the `generation` of the server.
    ClaimResult expected_claim(const Claim& sent, Generation generation) {
        const ClaimRequest arrival{sent.request, sent.token, now_, now_};
        KeyState& own = keys_[sent.request.key];
        const bool forwards = would_forward(own, arrival, sent.policy);
        const std::optional<Digest> holder = forwards ? holder_for(sent.request) : std::nullopt;
        if (forwards && !holder && phase_at(own, now_) == KeyPhase::kDone)
            count("correction", own.operation == sent.request.operation);

        KeyState& decisive = holder ? keys_[*holder] : own;
        const ClaimResult result = holder ? result_for_held_operation(*holder, decisive, arrival, sent.policy)
                                          : claim(own, arrival, sent.policy, generation).result;
        if (note_blocked_retry(decisive)) count("review of a holder", holder.has_value());
        if (std::holds_alternative<OtherCredentials>(result))
            count("refusal by a holder", holder.has_value());
        return result;
    }

    void arrives() {
        const Claim sent{draw_request(), draw_policy(), {random_.next()}};
        const ClaimReply got =
            postgres::read_claim(server_.run(postgres::call_claim(sent)), sent.request.key).value();
        count("claim", got.index());
        const auto* const claimed = std::get_if<Claimed>(&got);
        const ClaimResult expected = expected_claim(sent, claimed ? claimed->generation : Generation{~0ULL});

        if (const auto* const forward = std::get_if<Forward>(&expected)) {
            ASSERT_NE(claimed, nullptr) << got.index();
            ASSERT_EQ(claimed->reexecution, forward->reexecution);
            granted_.push_back({sent, forward->owner});
            return;
        }
        ASSERT_EQ(claimed, nullptr) << expected.index();
        const ClaimResult result = std::holds_alternative<InFlight>(got)
                                       ? Conflict{ConflictReason::kInFlight}
                                       : shared_result(got, now_).value_or(Mismatch{});
        ASSERT_EQ(result.index(), expected.index());
        compare_refusals(result, expected);
    }

    static void compare_refusals(const ClaimResult& got, const ClaimResult& expected) {
        if (const auto* const replay = std::get_if<Replay>(&got)) {
            ASSERT_EQ(replay->status, std::get<Replay>(expected).status);
            ASSERT_EQ(*replay->response, *std::get<Replay>(expected).response);
        } else if (const auto* const unknown = std::get_if<OutcomeUnknown>(&got)) {
            const auto& wanted = std::get<OutcomeUnknown>(expected);
            ASSERT_EQ(unknown->until, wanted.until);
            ASSERT_EQ(unknown->owner_may_report, wanted.owner_may_report);
            ASSERT_EQ(unknown->why, wanted.why);
        } else if (const auto* const conflict = std::get_if<Conflict>(&got)) {
            ASSERT_EQ(conflict->why, std::get<Conflict>(expected).why);
            ASSERT_EQ(conflict->status, std::get<Conflict>(expected).status);
        } else if (const auto* const other = std::get_if<OtherCredentials>(&got)) {
            ASSERT_EQ(other->holder, std::get<OtherCredentials>(expected).holder);
        }
    }

    // Returns one of the latest owners, which may already have reported, and sometimes any earlier one.
    const Granted& pick_owner() {
        const std::size_t choices = one_in(6) ? granted_.size() : std::min<std::size_t>(granted_.size(), 3);
        return granted_[granted_.size() - 1 - random_.below(choices)];
    }

    void renews(const Granted& granted) {
        const bool expected =
            renewed(keys_[granted.claim.request.key], granted.owner, granted.claim.policy.lease, now_);
        const RenewReply got =
            postgres::read_renew(server_.run(postgres::call_renew(granted.claim, granted.owner.generation)))
                .value();
        ASSERT_EQ(std::holds_alternative<Renewed>(got), expected);
        count("renew", expected);
    }

    Completion draw_completion() {
        const std::string body = std::string(1, '\0') + "\xfe" + std::to_string(random_.next());
        return {.status = std::array<std::uint16_t, 5>{201, 302, 409, 500, 503}[random_.below(5)],
                .response = std::make_shared<const StoredResponse>(StoredResponse{"head", body})};
    }

    void settles(const Granted& granted) {
        KeyState& key = keys_[granted.claim.request.key];
        const KeyPhase phase = phase_at(key, now_);
        const bool is_owner = phase != KeyPhase::kAbsent && key.owner == granted.owner;
        Report report;
        Settled expected{};
        enum Ending { kCompleted, kReleased, kAborted };
        const Ending ending = draw_case<Ending>(random_, {{kCompleted, 4}, {kReleased, 1}, {kAborted, 2}});
        if (ending == kCompleted) {
            // The server would take this report for that of a claim that it has lost.
            if (!is_owner && (phase == KeyPhase::kAbsent || key.rejected)) return;
            // An owner has only one response.
            if (is_owner && key.status != 0) return;
            Completion completion = draw_completion();
            if (one_in(5)) completion.response = nullptr;
            completion.rejected = one_in(3);
            completion.grpc_server_error = completion.status == 201 && one_in(2);
            expected = completed(key, granted.owner, completion, now_).settled;
            report = Completed{completion};
        } else if (ending == kReleased) {
            expected = released(key, granted.owner, now_).settled;
            report = Released{};
        } else {
            expected = aborted(key, granted.owner, now_).settled;
            report = Aborted{};
        }
        count("settle", expected);

        // A report that is sent again, because its reply was lost, gets the same reply and changes nothing.
        for (const bool again : {false, true}) {
            const Settlement settlement{
                .claim = granted.claim, .generation = granted.owner.generation, .report = report};
            const postgres::Rows rows = server_.run(postgres::call_settle(settlement));
            ASSERT_EQ(std::get<Settled>(postgres::read_settle(rows, again && ending == kReleased).value()),
                      expected);
            if (expected == Settled::kTooLate) break;
        }
    }

    void resolves(const Digest& id) {
        Resolution resolution =
            std::array{Resolution::kExecuted, Resolution::kExecuted, Resolution::kNotExecuted,
                       Resolution::kNotExecuted, Resolution::kForceNotExecuted}[random_.below(5)];
        if (resolution.outcome == Resolution::kExecuted && one_in(2))
            resolution.completion = draw_completion();
        KeyState& key = keys_[id];
        if (needs_review(key) && !key.expired(now_))
            count("review as executed", resolution.outcome == Resolution::kExecuted);
        const Resolved expected = resolve(key, resolution, now_);
        ASSERT_EQ(*postgres::read_resolve(server_.run(postgres::call_resolve(id, resolution))), expected);
        count("resolve", expected);
    }

    std::vector<KeyView> list(std::optional<KeyPhase> phase) {
        const KeyQuery query{.phase = phase, .key = std::nullopt, .cursor = ""};
        return postgres::read_list(server_.run(postgres::call_list(query, std::nullopt)))->keys;
    }

    void compare_keys() {
        const std::vector<KeyView> views = list(std::nullopt);
        const auto is_live = [&](const auto& entry) {
            return phase_at(entry.second, now_) != KeyPhase::kAbsent;
        };
        ASSERT_EQ(std::ssize(views), std::ranges::count_if(keys_, is_live));
        for (const KeyView& view : views) {
            const KeyState& key = keys_.at(view.id);
            ASSERT_EQ(view.phase, phase_at(key, now_));
            ASSERT_EQ(view.label.request, key.label.request());
            ASSERT_EQ(view.generation, key.owner.generation.value);
            ASSERT_EQ(view.claimed.unix_micros, micros_at(key.claimed));
            ASSERT_EQ(view.expires.unix_micros, micros_at(key.expires));
            if (view.phase == KeyPhase::kDone) {
                ASSERT_EQ(view.status, key.status);
                ASSERT_EQ(view.replayable, key.response != nullptr);
                continue;
            }
            ASSERT_EQ(view.attempt_end.unix_micros, micros_at(key.attempt_end));
            if (view.phase == KeyPhase::kInFlight) {
                ASSERT_EQ(view.lease_end->unix_micros, micros_at(key.lease_end));
            } else {
                ASSERT_EQ(view.why, why_unknown(key));
            }
        }
    }

    void compare_unresolved() {
        std::multiset<Digest> expected;
        for (const auto& [id, key] : keys_) {
            const KeyPhase phase = phase_at(key, now_);
            if (phase == KeyPhase::kUnknown || (phase == KeyPhase::kDone && needs_review(key)))
                expected.insert(id);
        }
        std::multiset<Digest> listed;
        for (const KeyView& view : list(KeyPhase::kUnknown))
            listed.insert(view.id);
        ASSERT_EQ(listed, expected);
        ASSERT_EQ(postgres::read_survey(server_.run(postgres::call_survey()))->unknown, expected.size());
    }

    PostgresServer& server_;
    Random random_;
    const std::uint64_t callers_;
    Seen& seen_;
    Instant now_{};
    std::map<Digest, KeyState> keys_;
    std::vector<Granted> granted_;
};

// These are the replies to claims but the failure, to reports, to renewals and to resolutions. Corrections,
// reviews, their resolutions and refusals have two kinds each, and the last outcome is a held UUID.
constexpr std::size_t kOutcomes = (std::variant_size_v<ClaimReply> - 1) + 5 + 2 + 4 + 4 * 2 + 1;

void compare_seeds(std::uint64_t first_seed, std::uint64_t last_seed) {
    PostgresServer server;
    server.execute(kTestClock);
    Seen seen;
    for (std::uint64_t seed = first_seed; seed <= last_seed; ++seed) {
        server.execute("TRUNCATE outrider.keys, outrider.renewals, outrider.reviews, outrider.crowds");
        // With many callers, the number of the UUID's rows goes above and below that of a crowd.
        Comparison comparison(server, seed, seed % 4 == 0 ? 16 : 2, seen);
        for (int step = 0; step < 1000; ++step) {
            comparison.step();
            ASSERT_FALSE(::testing::Test::HasFailure()) << "seed " << seed << ", step " << step;
        }
    }
    EXPECT_EQ(seen.size(), kOutcomes) << ::testing::PrintToString(seen);
    for (const auto& [outcome, times] : seen)
        EXPECT_GE(times, 3U) << outcome << " hardly occurred";
}

TEST(PostgresModel, FunctionsMatchTheRules) {
    compare_seeds(1, 4);
}

TEST(PostgresModel, FunctionsMatchTheRulesForMoreSeeds) {
    compare_seeds(5, 24);
}

}  // namespace
}  // namespace outrider::idempotency::test::postgres_model_test
