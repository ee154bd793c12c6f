// Compares the scripts with rules/table.cc. Random sequences on a few keys, under a test clock, must give the
// same results and leave the same state.
#include <hiredis/hiredis.h>

#include "base/random.h"
#include "filters/idempotency/rules/table.h"
#include "tests/filters/idempotency/redis_fixture.h"

namespace outrider::idempotency::test::redis_model_test {
namespace {

constexpr std::uint64_t kEpoch = 1'700'000'000'000'000;  // microseconds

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

constexpr std::size_t kReplies = std::variant_size_v<ArriveReply>;
using Seen = std::array<std::uint64_t, kReplies + 5>;  // replies to arrivals, then to reports

class Comparison {
  public:
    Comparison(const RedisServer& server, std::uint64_t seed) : random_(seed), redis_(server) {}

    void step() {
        now_ += std::chrono::milliseconds(random_.below(3) == 0 ? random_.below(30'000) : random_.below(200));
        redis_.scripts.now_micros =
            kEpoch +
            static_cast<std::uint64_t>(
                std::chrono::duration_cast<std::chrono::microseconds>(now_.time_since_epoch()).count());
        const std::size_t key = random_.below(owners_.size());
        const std::uint64_t choice = random_.below(20);
        if (choice < 10) {
            arrives(key);
        } else if (choice < 18) {
            settles(key);
        } else {
            forgets(key);
        }
        looks(key);
    }

    Seen seen{};

  private:
    static Digest digest_of(std::size_t key) { return digest(std::to_string(key)); }

    void arrives(std::size_t number) {
        const std::string body = random_.below(8) == 0 ? "other" : "same";
        // Two neighbouring keys stand for two credentials. Some requests name another partition.
        const std::string partition = random_.below(16) == 0 ? "other" : "same";
        KeyedRequest request{digest_of(number), digest(body),
                             operation_digest(digest_of(number / 2), digest(body), partition)};
        if (random_.below(6) == 0) request.former_key = digest_of((number + 2) % owners_.size());
        // A former key decides only if it has the request's operation.
        if (const KeyState* former = request.former_key ? table_.find(*request.former_key) : nullptr;
            former != nullptr && random_.below(2) == 0)
            request.operation = *former->operation;
        const IdempotencyPolicy policy{
            .window = std::chrono::seconds(40),
            .lease = std::chrono::seconds(random_.below(4) == 0 ? 60 : 10),
            .in_flight = InFlightPolicy::kWait,
            .wait_timeout = std::chrono::hours(1),
            .on_unknown = random_.below(2) == 0 ? OnUnknown::kReject : OnUnknown::kReexecute};
        const OwnerToken token{random_.next()};
        const ArrivalEffects expected = table_.arrive({request, token, now_, now_}, policy);
        redis_.scripts.arrive(
            command_,
            {request, token, policy.lease, policy.window, policy.on_unknown == OnUnknown::kReexecute},
            ScriptBy::kText);
        const ArriveReply got = read_arrive(*redis_.ask(command_));
        ++seen[got.index()];
        if (const auto* forward = std::get_if<Forward>(&expected.result)) {
            const auto* claim = std::get_if<Claimed>(&got);
            ASSERT_NE(claim, nullptr) << got.index();
            ASSERT_EQ(claim->generation, forward->owner.generation);
            ASSERT_EQ(claim->reexecution, forward->reexecution);
            owners_[number].push_back(forward->owner);
        } else if (std::holds_alternative<Wait>(expected.result)) {
            const auto* found = std::get_if<InFlight>(&got);
            ASSERT_NE(found, nullptr) << got.index();
            ASSERT_EQ(found->key, expected.awaited);
            ASSERT_EQ(found->lease_left, table_.find(expected.awaited)->lease_end - now_);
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
                ASSERT_EQ(std::get_if<OutcomeUnknown>(&*result)->former_key, unknown->former_key);
            } else if (std::holds_alternative<Conflict>(expected.result)) {
                ASSERT_EQ(std::get_if<Conflict>(&*result)->status,
                          std::get_if<Conflict>(&expected.result)->status);
            }
        }
    }

    void settles(std::size_t number) {
        const std::vector<Owner>& owners = owners_[number];
        if (owners.empty()) return;
        // Mostly the last one, which may have reported already; at times a former one.
        Owner owner = random_.below(4) == 0 ? owners[random_.below(owners.size())] : owners.back();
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
        redis_.scripts.settle(command_, {digest_of(number), owner, report, false}, ScriptBy::kText);
        const auto got = read_settle(*redis_.ask(command_));
        ASSERT_TRUE(std::holds_alternative<Settled>(got)) << std::get_if<RedisFailure>(&got)->error;
        ASSERT_EQ(*std::get_if<Settled>(&got), expected.settled);
        ++seen[kReplies + static_cast<std::size_t>(expected.settled)];
        // Asked again without having heard the reply, it says the same and changes nothing.
        if (expected.settled == Settled::kTooLate) return;
        redis_.scripts.settle(command_, {digest_of(number), owner, report, true}, ScriptBy::kText);
        const auto again = read_settle(*redis_.ask(command_));
        ASSERT_EQ(*std::get_if<Settled>(&again), expected.settled);
    }

    void forgets(std::size_t number) {
        const Forgotten expected = table_.forget(digest_of(number), now_).forgotten;
        redis_.scripts.forget(command_, digest_of(number), ScriptBy::kText);
        const auto got = read_forget(*redis_.ask(command_));
        ASSERT_TRUE(std::holds_alternative<Forgotten>(got)) << std::get_if<RedisFailure>(&got)->error;
        ASSERT_EQ(*std::get_if<Forgotten>(&got), expected);
    }

    void looks(std::size_t number) {
        const KeyState* const found = table_.find(digest_of(number));
        KeyState state = found != nullptr ? *found : KeyState{};
        lapse(state, now_);
        if (state.phase != KeyPhase::kAbsent && state.expired(now_)) state = KeyState{};
        redis_.scripts.inspect(command_, digest_of(number), ScriptBy::kText);
        const auto got = read_inspect(*redis_.ask(command_));
        ASSERT_TRUE(std::holds_alternative<KeyView>(got)) << std::get_if<RedisFailure>(&got)->error;
        const KeyView& view = *std::get_if<KeyView>(&got);
        ASSERT_EQ(view.phase, state.phase);
        if (state.phase == KeyPhase::kAbsent) return;
        ASSERT_EQ(view.generation, state.owner.generation.value);
        ASSERT_EQ(
            view.expires.unix_micros - view.claimed.unix_micros,
            std::chrono::duration_cast<std::chrono::microseconds>(state.expires - state.claimed).count());
        if (state.phase == KeyPhase::kUnknown) {
            ASSERT_EQ(view.why, state.why);
        }
        if (state.phase == KeyPhase::kDone) {
            ASSERT_EQ(view.status, state.status);
            ASSERT_EQ(view.replayable, state.response != nullptr);
        }
    }

    Random random_;
    Scripts redis_;
    Instant now_{};
    IdempotencyTable table_{{}, {}, 1};
    std::string command_;
    std::array<std::vector<Owner>, 4> owners_;  // by key
};

TEST(RedisModel, TheScriptsDoWhatThePolicyDoes) {
    const RedisServer server;
    Seen seen{};
    for (std::uint64_t seed = 1; seed <= 20; ++seed) {
        server.ask({"FLUSHALL"});
        Comparison comparison(server, seed);
        for (int step = 0; step < 1000; ++step) {
            comparison.step();
            ASSERT_FALSE(::testing::Test::HasFailure()) << "seed " << seed << ", step " << step;
        }
        for (std::size_t i = 0; i < seen.size(); ++i)
            seen[i] += comparison.seen[i];
    }
    for (std::size_t i = 1; i < seen.size(); ++i)
        EXPECT_GT(seen[i], 20u) << "outcome " << i << " hardly occurred";
}

}  // namespace
}  // namespace outrider::idempotency::test::redis_model_test
