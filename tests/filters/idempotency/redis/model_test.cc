// Compares the scripts with rules/table.cc. Random sequences on a few keys, under a test clock, must give the
// same results and leave the same state. The table never restores a claim, so that has tests of its own.
#include <map>
#include <set>

#include <hiredis/hiredis.h>

#include "base/random.h"
#include "filters/idempotency/rules/table.h"
#include "tests/filters/idempotency/redis/fixture.h"

namespace outrider::idempotency::test::redis_model_test {
namespace {

constexpr std::uint64_t kEpoch = 1'700'000'000'000'000;  // microseconds

std::int64_t micros_at(Instant at) {
    return static_cast<std::int64_t>(kEpoch) +
           std::chrono::duration_cast<std::chrono::microseconds>(at.time_since_epoch()).count();
}

template <typename T>
T value_of(RedisResult<T> result) {
    if (const auto* failure = std::get_if<RedisFailure>(&result)) ADD_FAILURE() << failure->error;
    return std::holds_alternative<T>(result) ? std::move(*std::get_if<T>(&result)) : T{};
}

class Scripts {
  public:
    explicit Scripts(const RedisServer& server)
        : context_(redisConnect("127.0.0.1", server.port()), redisFree), scripts("m:") {}

    std::unique_ptr<redisReply, void (*)(redisReply*)> ask(const std::string& command) {
        redisAppendFormattedCommand(context_.get(), command.data(), command.size());
        void* reply = nullptr;
        EXPECT_EQ(redisGetReply(context_.get(), &reply), REDIS_OK) << context_->errstr;
        return {static_cast<redisReply*>(reply), [](redisReply* each) { freeReplyObject(each); }};
    }

  private:
    std::unique_ptr<redisContext, void (*)(redisContext*)> context_;

  public:
    RedisScripts scripts;
};

constexpr std::size_t kReplies = std::variant_size_v<ClaimReply>;
using Seen = std::map<std::string, std::uint64_t>;  // by outcome
// These are the replies to claims but the failure, to reports, to renewals and to resolutions.
constexpr std::size_t kOutcomes = (kReplies - 1) + 5 + 2 + 4;

class Comparison {
  public:
    Comparison(const RedisServer& server, std::uint64_t seed) : random_(seed), redis_(server) {}

    void step() {
        now_ += std::chrono::milliseconds(random_.below(3) == 0 ? random_.below(30'000) : random_.below(200));
        redis_.scripts.now_micros = static_cast<std::uint64_t>(micros_at(now_));
        const std::size_t key = random_.below(owners_.size());
        const std::uint64_t choice = random_.below(20);
        if (choice < 10) {
            arrives(key);
        } else if (choice < 15) {
            settles(key);
        } else if (choice < 18) {
            renews(key);
        } else {
            resolves(key);
        }
        looks(key);
        if (random_.below(8) == 0) lists(key);
    }

    Seen seen{};

  private:
    struct Granted {
        Claim claim;
        Owner owner;
    };

    void count(const std::string& command, std::size_t outcome) { ++seen[command + std::to_string(outcome)]; }
    static std::string client_key_of(std::size_t key) { return "order-" + std::to_string(key / 2); }
    static Digest digest_of(std::size_t key) { return digest(std::to_string(key)); }

    void arrives(std::size_t number) {
        const std::string body = random_.below(8) == 0 ? "other" : "same";
        // Two neighbouring keys stand for two credentials. Some requests name another partition.
        const std::string partition = random_.below(16) == 0 ? "other" : "same";
        KeyedRequest request{digest_of(number), digest(body),
                             operation_digest(digest_of(number / 2), digest(body), partition)};
        request.label = {"route", client_key_of(number), std::to_string(random_.next())};
        const IdempotencyPolicy policy{.window = std::chrono::seconds(40),
                                       .attempt = std::chrono::seconds(random_.below(4) == 0 ? 60 : 20),
                                       .lease = std::chrono::seconds(random_.below(4) == 0 ? 30 : 5),
                                       .in_flight = InFlightPolicy::kWait,
                                       .wait_timeout = std::chrono::hours(1),
                                       .on_unknown = std::array{OnUnknown::kReject, OnUnknown::kReexecute,
                                                                OnUnknown::kRelease}[random_.below(3)],
                                       .window_from_response = random_.below(4) == 0};
        const OwnerToken token{random_.next()};
        const ArrivalEffects expected = table_.arrive({request, token, now_, now_}, policy);
        redis_.scripts.arrive(command_, {request, policy, token}, ScriptBy::kSha);
        const ClaimReply got = value_of(read_arrive(*redis_.ask(command_)));
        count("claim", got.index());
        if (const auto* forward = std::get_if<Forward>(&expected.result)) {
            const auto* claim = std::get_if<Claimed>(&got);
            ASSERT_NE(claim, nullptr) << got.index();
            ASSERT_EQ(claim->generation, forward->owner.generation);
            ASSERT_EQ(claim->reexecution, forward->reexecution);
            owners_[number].push_back({{request, policy, token}, forward->owner});
        } else if (std::holds_alternative<Wait>(expected.result)) {
            const auto* found = std::get_if<InFlight>(&got);
            ASSERT_NE(found, nullptr) << got.index();
            ASSERT_EQ(found->key, expected.awaited);
            const KeyState& awaited = *table_.find(expected.awaited);
            const bool in_flight = phase_at(awaited, now_) == KeyPhase::kInFlight;
            ASSERT_EQ(found->lease_left, (in_flight ? awaited.lease_end : awaited.attempt_end) - now_);
        } else if (std::holds_alternative<Mismatch>(expected.result)) {
            ASSERT_TRUE(std::holds_alternative<Mismatch>(got)) << got.index();
        } else {
            const auto result = shared_result(got, now_);
            ASSERT_TRUE(result.has_value()) << got.index();
            ASSERT_EQ(result->index(), expected.result.index());
            if (const auto* replay = std::get_if<Replay>(&expected.result)) {
                ASSERT_EQ(*std::get_if<Replay>(&*result)->response, *replay->response);
                ASSERT_EQ(std::get_if<Replay>(&*result)->status, replay->status);
            } else if (const auto* unknown = std::get_if<OutcomeUnknown>(&expected.result)) {
                ASSERT_EQ(std::get_if<OutcomeUnknown>(&*result)->why, unknown->why);
                ASSERT_EQ(std::get_if<OutcomeUnknown>(&*result)->until, unknown->until);
            } else if (std::holds_alternative<Conflict>(expected.result)) {
                ASSERT_EQ(std::get_if<Conflict>(&*result)->status,
                          std::get_if<Conflict>(&expected.result)->status);
            }
        }
    }

    // Returns mostly the last owner, which may have reported already, and at times a former one.
    const Granted* pick_owner(std::size_t number) {
        const std::vector<Granted>& owners = owners_[number];
        if (owners.empty()) return nullptr;
        return random_.below(4) == 0 ? &owners[random_.below(owners.size())] : &owners.back();
    }

    // The table never loses a claim. With this age the scripts restore none.
    static constexpr Duration kAge = std::chrono::hours(1);

    void renews(std::size_t number) {
        const Granted* const granted = pick_owner(number);
        if (granted == nullptr) return;
        const bool expected =
            table_.renewed(digest_of(number), granted->owner, granted->claim.policy.lease, now_);
        redis_.scripts.renew(command_, granted->claim, granted->owner.generation, kAge, ScriptBy::kSha);
        ASSERT_EQ(std::holds_alternative<Renewed>(value_of(read_renew(*redis_.ask(command_)))), expected);
        count("renew", expected);
    }

    void settles(std::size_t number) {
        const Granted* const granted = pick_owner(number);
        if (granted == nullptr) return;
        Owner owner = granted->owner;
        Report report;
        OwnerEffects expected;
        const std::uint64_t choice = random_.below(6);
        if (choice < 3) {
            Completed said = completed_with(
                std::string(random_.below(3) == 0 ? 100 : 0, '\xfe') + "\0" + std::to_string(random_.next()),
                random_.below(3) == 0 ? 503 : 200);
            if (random_.below(3) == 0) said.completion.response = nullptr;
            said.completion.rejected = random_.below(3) == 0;
            expected = table_.completed(digest_of(number), owner, said.completion, now_);
            report = std::move(said);
        } else if (choice < 4) {
            expected = table_.released(digest_of(number), owner, now_);
            report = Released{};
        } else {
            expected = table_.aborted(digest_of(number), owner, now_);
            report = Aborted{};
        }
        if (std::holds_alternative<Released>(report) && random_.below(2) == 0) owner.generation = {};
        // A report that is sent again, because its reply was lost, gets the same reply and changes nothing.
        for (const bool again : {false, true}) {
            redis_.scripts.settle(command_, {granted->claim, owner.generation, report, kAge, again},
                                  ScriptBy::kSha);
            const SettleReply got = value_of(read_settle(*redis_.ask(command_)));
            ASSERT_TRUE(std::holds_alternative<Settled>(got));
            ASSERT_EQ(*std::get_if<Settled>(&got), expected.settled);
            if (expected.settled == Settled::kTooLate) break;
        }
        count("settle", static_cast<std::size_t>(expected.settled));
    }

    void resolves(std::size_t number) {
        const Resolution resolution = std::array{Resolution::kExecuted, Resolution::kNotExecuted,
                                                 Resolution::kForceNotExecuted}[random_.below(3)];
        const Resolved expected = table_.resolve(digest_of(number), resolution, now_).resolved;
        redis_.scripts.resolve(command_, digest_of(number), resolution, ScriptBy::kSha);
        ASSERT_EQ(value_of(read_resolve(*redis_.ask(command_))), expected);
        count("resolve", static_cast<std::size_t>(expected));
    }

    KeyPhase phase_of(std::size_t number) const {
        const KeyState* const state = table_.find(digest_of(number));
        return state != nullptr ? phase_at(*state, now_) : KeyPhase::kAbsent;
    }

    void looks(std::size_t number) {
        redis_.scripts.inspect(command_, digest_of(number), ScriptBy::kSha);
        const KeyView view = value_of(read_inspect(*redis_.ask(command_)));
        ASSERT_EQ(view.phase, phase_of(number));
        if (view.phase == KeyPhase::kAbsent) return;
        const KeyState& state = *table_.find(digest_of(number));
        ASSERT_EQ(view.id, digest_of(number));
        ASSERT_EQ(view.label, owners_[number].back().claim.request.label);
        ASSERT_EQ(view.generation, state.owner.generation.value);
        ASSERT_EQ(view.claimed.unix_micros, micros_at(state.claimed));
        ASSERT_EQ(view.attempt_end.unix_micros, micros_at(state.attempt_end));
        ASSERT_EQ(view.expires.unix_micros, micros_at(state.expires));
        if (view.phase == KeyPhase::kInFlight) {
            ASSERT_EQ(view.lease_end->unix_micros, micros_at(state.lease_end));
        } else if (view.phase == KeyPhase::kUnknown) {
            ASSERT_EQ(view.why, why_unknown(state));
        } else {
            ASSERT_EQ(view.status, state.status);
            ASSERT_EQ(view.replayable, state.response != nullptr);
        }
    }

    void lists(std::size_t number) {
        KeyQuery query;
        if (random_.below(3) != 0) query.phase = static_cast<KeyPhase>(1 + random_.below(3));
        if (random_.below(2) == 0) query.key = client_key_of(number);
        std::set<Digest> expected, got;
        std::uint64_t unknown = 0;
        for (std::size_t i = 0; i < owners_.size(); ++i) {
            const KeyPhase phase = phase_of(i);
            if (phase == KeyPhase::kUnknown) ++unknown;
            if (phase == KeyPhase::kAbsent || query.phase.value_or(phase) != phase) continue;
            if (!query.key || *query.key == client_key_of(i)) expected.insert(digest_of(i));
        }
        redis_.scripts.count_unknown(command_, ScriptBy::kSha);
        ASSERT_EQ(value_of(read_count_unknown(*redis_.ask(command_))), unknown);
        do {
            redis_.scripts.list(command_, query, ScriptBy::kSha);
            const KeyPage page = value_of(read_list(*redis_.ask(command_)));
            for (const KeyView& view : page.keys)
                got.insert(view.id);
            query.cursor = page.cursor;
        } while (!query.cursor.empty());
        ASSERT_EQ(got, expected);
    }

    Random random_;
    Scripts redis_;
    Instant now_{};
    IdempotencyTable table_{{}, {}, 1};
    std::string command_;
    std::array<std::vector<Granted>, 4> owners_;  // by key
};

TEST(RedisModel, TheLuaScriptsMatchThePolicy) {
    const RedisServer server;
    for (std::size_t i = 0; i < kRedisScripts; ++i)
        server.ask({"SCRIPT", "LOAD", std::string(script_text(static_cast<RedisScript>(i)))});
    Seen seen{};
    for (std::uint64_t seed = 1; seed <= 20; ++seed) {
        server.ask({"FLUSHALL"});
        Comparison comparison(server, seed);
        for (int step = 0; step < 1000; ++step) {
            comparison.step();
            ASSERT_FALSE(::testing::Test::HasFailure()) << "seed " << seed << ", step " << step;
        }
        for (const auto& [outcome, times] : comparison.seen)
            seen[outcome] += times;
    }
    EXPECT_EQ(seen.size(), kOutcomes);
    for (const auto& [outcome, times] : seen)
        EXPECT_GT(times, 20u) << outcome << " hardly occurred";
}

// One claim, whose owner's commands arrive late.
class RedisLateCommands : public ::testing::Test {
  protected:
    RedisLateCommands() {
        redis.scripts.now_micros = kEpoch;
        redis.scripts.arrive(command, claim, ScriptBy::kText);
        generation = std::get<Claimed>(value_of(read_arrive(*redis.ask(command)))).generation;
    }
    bool renew() {
        redis.scripts.renew(command, claim, generation, 7s, ScriptBy::kText);
        return std::holds_alternative<Renewed>(value_of(read_renew(*redis.ask(command))));
    }
    Settled settle(const Report& report, bool again = false) {
        redis.scripts.settle(command, {claim, generation, report, 10s, again}, ScriptBy::kText);
        return std::get<Settled>(value_of(read_settle(*redis.ask(command))));
    }

    RedisServer server;
    Scripts redis{server};
    const Claim claim{request_of("k"), {}, {42}};
    Generation generation;
    std::string command;
};

TEST_F(RedisLateCommands, ARenewalDoesNotRestoreAReleasedClaim) {
    ASSERT_EQ(server.ask({"CONFIG", "SET", "maxmemory", "1"}), "OK");
    EXPECT_EQ(settle(Released{}, true), Settled::kReleased);
    EXPECT_FALSE(renew());
    EXPECT_GT(std::stol(server.ask({"PTTL", "m:v2:void:000000000000002a"})), 0);
}

TEST_F(RedisLateCommands, OnlyAResponseRestoresAClaimThatWasResolvedAsNotExecuted) {
    redis.scripts.now_micros = static_cast<std::uint64_t>(micros_at(Instant{} + claim.policy.attempt));
    redis.scripts.resolve(command, claim.request.key, Resolution::kNotExecuted, ScriptBy::kText);
    ASSERT_EQ(value_of(read_resolve(*redis.ask(command))), Resolved::kResolved);
    EXPECT_FALSE(renew());
    EXPECT_EQ(settle(Aborted{}), Settled::kTooLate);
    EXPECT_EQ(settle(completed_with("x")), Settled::kRecorded);
}

TEST_F(RedisLateCommands, AResentResponseDoesNotRestoreAKeyThatWasFreedByForce) {
    ASSERT_EQ(settle(completed_with("failure", 500)), Settled::kRecorded);
    ASSERT_EQ(server.ask({"CONFIG", "SET", "maxmemory", "1"}), "OK");
    redis.scripts.resolve(command, claim.request.key, Resolution::kForceNotExecuted, ScriptBy::kText);
    ASSERT_EQ(value_of(read_resolve(*redis.ask(command))), Resolved::kResolved);
    EXPECT_EQ(settle(completed_with("failure", 500), true), Settled::kTooLate);
}

TEST_F(RedisLateCommands, AFullRedisRenewsRestoresAndAbortsAClaim) {
    ASSERT_EQ(server.ask({"CONFIG", "SET", "maxmemory", "1"}), "OK");
    EXPECT_TRUE(renew());
    server.ask({"FLUSHALL"});
    EXPECT_TRUE(renew());
    EXPECT_EQ(settle(Aborted{}), Settled::kUnknown);
}

TEST(RedisFormerKeys, AClaimDuringTheSearchMakesItStartAgain) {
    const RedisServer server;
    Scripts redis(server);
    std::string command;
    const auto step = [&](const FormerKeys& from) {
        redis.scripts.find_former(command, from.position, ScriptBy::kText);
        return value_of(read_find_former(*redis.ask(command)));
    };
    server.ask({"INCR", "m:generation"});
    const FormerKeys scanned = step({});
    server.ask({"INCR", "m:generation"});
    server.ask({"HSET", "m:" + digest("k").hex(), "expires", "4102444800000000"});
    EXPECT_EQ(step(scanned).until, 4'102'444'800);
    EXPECT_EQ(server.ask({"GET", "m:generation"}), "2");
}

}  // namespace
}  // namespace outrider::idempotency::test::redis_model_test
