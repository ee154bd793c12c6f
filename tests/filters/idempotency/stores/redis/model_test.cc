// Compares the Redis transactions with rules/rules.h, as applied to keys in an array. Random operations on a
// few keys, under a test clock, must give the same results and leave the same state in both. The array never
// loses a claim, so restoring has separate tests.
#include <map>
#include <set>

#include <hiredis/hiredis.h>

#include "base/random.h"
#include "filters/idempotency/stores/redis/old_keys.h"
#include "tests/base/draw.h"
#include "tests/filters/idempotency/stores/redis/fixture.h"

namespace outrider::idempotency::test::redis_model_test {
namespace {

constexpr std::uint64_t kEpoch = 1'700'000'000'000'000;  // microseconds

std::int64_t micros_at(Instant at) {
    return static_cast<std::int64_t>(kEpoch) +
           std::chrono::duration_cast<std::chrono::microseconds>(at.time_since_epoch()).count();
}

// This code is prepended to each script. It replaces Redis's key expiry with a sorted set and the test's
// clock, and is as strict as some hosted servers.
constexpr std::string_view kTestClock = R"lua(
local real = redis.call
local now = tonumber(real('GET', 'now'))
for _, name in ipairs(real('ZRANGEBYSCORE', 'expiry', '-inf', now)) do
  real('DEL', name)
  real('ZREM', 'expiry', name)
end
local function call(...)
  local command, name, value, option, life = ...
  local declared = false
  for _, key in ipairs(KEYS) do declared = declared or key == name end
  assert(declared, 'the command needs a declared key')
  if command == 'PTTL' and real('EXISTS', name) == 1 then return real('ZSCORE', 'expiry', name) - now - 1 end
  if option ~= 'PX' then return real(...) end
  real('ZADD', 'expiry', now + life, name)
  return real('SET', name, value)
end
local redis = {call = call, pcall = call}
)lua";

constexpr RedisNames kNames{.prefix = "m:"};
using Input = RedisTransaction::Input;

// A transaction that the test advances by one round trip at a time.
struct Running {
    explicit Running(const Input& input) : transaction(kNames, input), step(transaction.begin()) {}
    bool finished() const { return !std::holds_alternative<RedisRequest>(step); }

    RedisTransaction transaction;
    RedisTransaction::Step step;
};

class Scripts {
  public:
    explicit Scripts(const RedisServer& server)
        : context_(redisConnect("127.0.0.1", server.port()), redisFree) {
        set_clock({});
    }

    void set_clock(Instant now) {
        now_ = now;
        ask(key_request({"SET", "now", std::to_string(millis_of(now.time_since_epoch()))}));
    }
    RedisReply ask(RedisRequest request) {
        if (request.script)
            send_script_as(request, std::string(kTestClock).append(script_text(*request.script)));
        redisAppendFormattedCommand(context_.get(), request.command.data(), request.command.size());
        void* raw = nullptr;
        EXPECT_EQ(redisGetReply(context_.get(), &raw), REDIS_OK) << context_->errstr;
        RedisReply reply(static_cast<redisReply*>(raw));
        EXPECT_FALSE(error_of(*reply)) << text_of(*reply);
        return reply;
    }
    void advance(Running& running) {
        running.step = running.transaction.on_reply(*ask(std::get<RedisRequest>(running.step)), {});
    }
    template <typename Reply>
    Reply finish(Running running) {
        while (!running.finished())
            advance(running);
        return std::get<Reply>(std::get<RedisTransaction::Outcome>(running.step));
    }
    ClaimReply claim(const Claim& of) {
        return finish<ClaimReply>(Running({.claim = of, .intent = RedisTransaction::Claiming{}}));
    }
    bool renew(const Claim& of, Duration age) {
        return std::holds_alternative<Renewed>(
            finish<RenewReply>(Running({.claim = of, .intent = RedisTransaction::Renewal{}, .age = age})));
    }
    Settled settle(const Input& input) { return std::get<Settled>(finish<SettleReply>(Running(input))); }
    PeekedKey peek(const RedisKey& key) {
        return read_peek(*ask(peek_request(kNames, key)), key.id, {micros_at(now_)}).value();
    }
    Resolved resolve(const RedisKey& key, Resolution resolution) {
        return finish<Resolved>(Running(RedisTransaction::resolution_of(peek(key), resolution)));
    }

    // Does for one key what a pass of RedisOldKeys does, and returns true if that has added the key.
    bool add_old_key(const RedisKey& key) {
        const auto request = add_old_key_request(kNames, peek(key).view, {micros_at(now_)});
        return request && reports_write(*ask(*request));
    }

  private:
    std::unique_ptr<redisContext, void (*)(redisContext*)> context_;
    Instant now_{};
};

constexpr std::size_t kReplies = std::variant_size_v<ClaimReply>;
using Seen = std::map<std::string, std::uint64_t>;  // by outcome
// These are the replies to claims but the failure, to reports, to renewals and to resolutions, and the
// outcomes that are counted by name.
constexpr std::size_t kOutcomes = (kReplies - 1) + 5 + 2 + 4 + 7;

class Comparison {
  public:
    Comparison(const RedisServer& server, std::uint64_t seed) : random_(seed), redis_(server) {}

    void step() {
        now_ += std::chrono::milliseconds(random_.below(3) == 0 ? random_.below(30'000) : random_.below(200));
        redis_.set_clock(now_);
        const std::size_t key = random_.below(owners_.size());
        enum Action { kClaim, kSettle, kRenew, kResolve };
        const Action action =
            draw_case<Action>(random_, {{kClaim, 10}, {kSettle, 5}, {kRenew, 3}, {kResolve, 2}});
        if (action == kClaim) {
            arrives(key);
        } else if (action == kSettle) {
            settles(key);
        } else if (action == kRenew) {
            renews(key);
        } else {
            resolves(key);
        }
        looks(key);
        if (random_.below(8) == 0) lists();
    }

    Seen seen{};

  private:
    struct Granted {
        Claim claim;
        Owner owner;            // in keys_
        Generation generation;  // in Redis
        Instant sent;
    };

    void count(const std::string& command, std::size_t outcome) { ++seen[command + std::to_string(outcome)]; }

    // The keys with the same client's key stand for several credentials.
    static std::string client_key_of(std::size_t key) {
        return std::string(key < 2 ? "order-0" : kOrderUuid);
    }
    static Digest digest_of(std::size_t key) { return digest(std::to_string(key)); }
    static RedisKey place_of(std::size_t key) {
        return {.tag = redis_tag(client_key_of(key)), .id = digest_of(key)};
    }

    KeyedRequest draw_request(std::size_t number) {
        const auto usually = [&](std::string_view usual, std::string_view rare, std::uint64_t one_in) {
            return random_.below(one_in) == 0 ? rare : usual;
        };
        const std::string client_key = client_key_of(number);
        const bool exclusive = is_random_uuid(client_key);
        const std::string id = std::to_string(random_.next());
        const RequestName name{.id = id,
                               .method = "POST",
                               .path = usually("/orders", "/refunds", 16),
                               .headers = usually(usually("aa", "bb", 4), "", 8),
                               .sender = exclusive ? "" : usually(usually("cc", "dd", 4), "", 8)};
        const Digest fingerprint = digest(std::string(name.path).append(usually("same", "other", 4)));
        const std::string_view partition = usually("same", "other", 16);
        return {.key = digest_of(number),
                .fingerprint = fingerprint,
                .operation = operation_digest(digest(client_key), fingerprint, partition),
                .exclusive_template = exclusive ? operation_template(digest(client_key), partition) : "",
                .label = {"route", client_key, to_text(name)}};
    }

    // Returns the other key that keeps the request from claiming its own, or else `number`.
    std::size_t holder_for(std::size_t number, const KeyedRequest& request) {
        for (std::size_t i = 0; i < keys_.size(); ++i) {
            const KeyState& key = keys_[i];
            if (i != number && key.holds_operation() && !key.expired(now_) &&
                key.operation == request.operation)
                return i;
        }
        for (std::size_t i = 0; i < keys_.size(); ++i) {
            if (i == number || !holds_uuid_of(keys_[i], request, now_)) continue;
            ++seen["held UUID"];
            return i;
        }
        return number;
    }

    struct Arrival {
        ClaimResult result;
        std::size_t decisive = 0;  // the key that has decided
    };

    Arrival apply_rules(std::size_t number, const ClaimRequest& arrival, const IdempotencyPolicy& policy) {
        KeyState& key = keys_[number];
        const bool forwards = would_forward(key, arrival, policy);
        const std::size_t holder = forwards ? holder_for(number, arrival.request) : number;
        if (forwards && holder == number && phase_of(number) == KeyPhase::kDone)
            ++seen[key.operation == arrival.request.operation ? "corrected headers" : "corrected request"];

        const ClaimResult result =
            holder == number ? claim(key, arrival, policy, Generation{++generations_}).result
                             : result_for_held_operation(digest_of(holder), keys_[holder], arrival, policy);
        if (holder == number && std::holds_alternative<OtherCredentials>(result)) ++seen["other sender"];
        if (note_blocked_retry(keys_[holder])) ++seen[holder == number ? "own review" : "holder's review"];
        return {result, holder};
    }

    void arrives(std::size_t number) {
        const KeyedRequest request = draw_request(number);
        const IdempotencyPolicy policy{
            .ttl = std::chrono::seconds(40),
            .attempt = std::chrono::seconds(random_.below(4) == 0 ? 60 : 20),
            .lease = std::chrono::seconds(random_.below(4) == 0 ? 30 : 5),
            .in_flight = InFlightPolicy::kWait,
            .wait_timeout = std::chrono::hours(1),
            .on_lost_owner = std::array{OnLostOwner::kReject, OnLostOwner::kReexecute, OnLostOwner::kRelease,
                                        OnLostOwner::kDeduplicated}[random_.below(4)],
            .ttl_from_response = random_.below(4) == 0};
        const OwnerToken token{random_.next()};
        const Arrival expected = apply_rules(number, {request, token, now_, now_}, policy);
        const ClaimReply got = redis_.claim({request, policy, token});
        count("claim", got.index());
        if (const auto* forward = std::get_if<Forward>(&expected.result)) {
            const auto* claim = std::get_if<Claimed>(&got);
            ASSERT_NE(claim, nullptr) << got.index();
            ASSERT_EQ(claim->generation.value,
                      forward->reexecution ? owners_[number].back().generation.value + 1 : 1);
            ASSERT_EQ(claim->reexecution, forward->reexecution);
            owners_[number].push_back({{request, policy, token}, forward->owner, claim->generation, now_});
        } else if (std::holds_alternative<Wait>(expected.result)) {
            const auto* found = std::get_if<InFlight>(&got);
            ASSERT_NE(found, nullptr) << got.index();
            ASSERT_EQ(found->key, digest_of(expected.decisive));
            const KeyState& awaited = keys_[expected.decisive];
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
            } else {
                ASSERT_EQ(std::get<OtherCredentials>(*result).holder, digest_of(expected.decisive));
            }
        }
        if (expected.decisive != number) looks(expected.decisive);
    }

    // Usually returns the latest owner, which may already have reported, and sometimes an earlier one.
    const Granted* pick_owner(std::size_t number) {
        const std::vector<Granted>& owners = owners_[number];
        if (owners.empty()) return nullptr;
        return random_.below(4) == 0 ? &owners[random_.below(owners.size())] : &owners.back();
    }

    // keys_ never loses a claim, so use an age at which the scripts do not restore claims either.
    static constexpr Duration kAge = std::chrono::hours(1);

    void renews(std::size_t number) {
        const Granted* const granted = pick_owner(number);
        if (granted == nullptr) return;
        const bool expected = renewed(keys_[number], granted->owner, granted->claim.policy.lease, now_);
        ASSERT_EQ(redis_.renew(granted->claim, kAge), expected);
        count("renew", expected);
    }

    void settles(std::size_t number) {
        const Granted* const granted = pick_owner(number);
        if (granted == nullptr) return;
        const Owner owner = granted->owner;
        // A young claim reports without a read.
        const bool is_free = phase_of(number) == KeyPhase::kAbsent || keys_[number].rejected;
        const bool true_age = !is_free && random_.below(4) != 0;
        const Duration age = true_age ? now_ - granted->sent : kAge;
        Generation generation = granted->generation;
        Report report;
        OwnerStep expected;
        enum Ending { kCompleted, kReleased, kAborted };
        const Ending ending = draw_case<Ending>(random_, {{kCompleted, 3}, {kReleased, 1}, {kAborted, 2}});
        if (ending == kCompleted) {
            Completed said = completed_with(
                std::string(random_.below(3) == 0 ? 100 : 0, '\xfe') + "\0" + std::to_string(random_.next()),
                std::array<std::uint16_t, 5>{200, 200, 302, 503, 503}[random_.below(5)]);
            if (random_.below(3) == 0) said.completion.response = nullptr;
            said.completion.rejected = random_.below(3) == 0;
            said.completion.grpc_server_error = said.completion.status == 200 && random_.below(4) == 0;
            expected = completed(keys_[number], owner, said.completion, now_);
            report = std::move(said);
        } else if (ending == kReleased) {
            expected = released(keys_[number], owner, now_);
            report = Released{};
        } else {
            expected = aborted(keys_[number], owner, now_);
            report = Aborted{};
        }
        if (std::holds_alternative<Released>(report) && random_.below(2) == 0) generation = {};
        // A report that is sent again, because its reply was lost, gets the same reply and changes nothing.
        for (const bool again : {false, true}) {
            ASSERT_EQ(redis_.settle({.claim = granted->claim,
                                     .intent = report,
                                     .generation = generation,
                                     .age = age,
                                     .again = again}),
                      expected.settled);
            if (expected.settled == Settled::kTooLate) break;
        }
        count("settle", static_cast<std::size_t>(expected.settled));
    }

    // Like an operator, this usually picks a key that needs review, if there is one.
    void resolves(std::size_t number) {
        for (std::size_t i = 0; i < keys_.size(); ++i) {
            if (phase_of(i) == KeyPhase::kDone && needs_review(keys_[i]) && random_.below(4) != 0) number = i;
        }
        Resolution resolution = std::array{Resolution::kExecuted, Resolution::kNotExecuted,
                                           Resolution::kForceNotExecuted}[random_.below(3)];
        if (random_.below(4) == 0) resolution.completion = completed_with("given", 500).completion;
        if (phase_of(number) == KeyPhase::kDone && needs_review(keys_[number])) ++seen["resolved review"];
        const Resolved expected = resolve(keys_[number], resolution, now_);
        ASSERT_EQ(redis_.resolve(place_of(number), resolution), expected);
        count("resolve", static_cast<std::size_t>(expected));
        looks(number);
    }

    KeyPhase phase_of(std::size_t number) const { return phase_at(keys_[number], now_); }

    void looks(std::size_t number) {
        const KeyView view = redis_.peek(place_of(number)).view;
        ASSERT_EQ(view.phase, phase_of(number));
        if (view.phase == KeyPhase::kAbsent) return;
        const KeyState& state = keys_[number];
        ASSERT_EQ(view.id, digest_of(number));
        ASSERT_EQ(view.label, state.label.unpacked());
        ASSERT_EQ(view.generation, owners_[number].back().generation.value);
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

    // An expired key may remain in the set, because a listing reads each member anyway.
    void lists() {
        for (std::size_t i = 0; i < owners_.size(); ++i) {
            if (phase_of(i) == KeyPhase::kAbsent) continue;
            const RedisReply member =
                redis_.ask(key_request({"SISMEMBER", kNames.open_set(0), kNames.key(place_of(i))}));
            ASSERT_EQ(integer_of(*member) == 1, phase_of(i) != KeyPhase::kDone || needs_review(keys_[i]));
        }
    }

    Random random_;
    Scripts redis_;
    Instant now_{};
    std::uint64_t generations_ = 0;
    std::array<KeyState, 4> keys_;
    std::array<std::vector<Granted>, 4> owners_;  // by key
};

TEST(RedisModel, TransactionsMatchThePolicy) {
    const RedisServer server;
    Seen seen{};
    for (std::uint64_t seed = 1; seed <= 30; ++seed) {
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

// The operation's entry refers to a key that no longer exists, so each claim has to read, decide and swap.
TEST(RedisModel, InterleavedClaimsOfOneOperationHaveOneWinner) {
    const RedisServer server;
    Scripts redis(server);
    Random random(1);
    for (int round = 0; round < 300; ++round) {
        const std::string name = std::to_string(round);
        redis.claim({request_of(name + "/alice"), {}, {random.next()}});
        redis.ask(key_request({"DEL", kNames.key({.tag = redis_tag(name), .id = digest(name + "/alice")})}));
        std::vector<Running> claims;
        for (const char* sender : {"/alice", "/bob", "/bob", "/carol"}) {
            claims.emplace_back(Input{.claim = {request_of(name + sender), {}, {random.next()}},
                                      .intent = RedisTransaction::Claiming{}});
        }
        while (!std::ranges::all_of(claims, &Running::finished)) {
            Running& next = claims[random.below(claims.size())];
            if (!next.finished()) redis.advance(next);
        }
        const auto won = [&](const Running& claim) {
            return std::holds_alternative<Claimed>(redis.finish<ClaimReply>(claim));
        };
        ASSERT_EQ(std::ranges::count_if(claims, won), 1) << "round " << round;
    }
}

// The UUID's entry names a key that holds it no longer, so each claim has to read, decide and swap. One of
// the claims corrects that key.
TEST(RedisModel, InterleavedClaimsOfOneUuidHaveOneWinner) {
    const RedisServer server;
    Scripts redis(server);
    Random random(1);
    for (int round = 0; round < 200; ++round) {
        const auto claim_of = [&](const std::string& caller, const std::string& body) {
            const std::string name = std::to_string(round);
            return Claim{UuidOrder{caller + name, body, "/" + name}.request(), {}, {random.next()}};
        };
        const Claim rejected = claim_of("alice", "typo");
        redis.claim(rejected);
        redis.settle({.claim = rejected,
                      .intent = Report(Completed{{.status = 400, .response = {}, .rejected = true}})});
        std::vector<Running> claims;
        for (const char* caller : {"alice", "bob", "carol", "dave"})
            claims.emplace_back(
                Input{.claim = claim_of(caller, caller), .intent = RedisTransaction::Claiming{}});
        while (!std::ranges::all_of(claims, &Running::finished)) {
            Running& next = claims[random.below(claims.size())];
            if (!next.finished()) redis.advance(next);
        }
        const auto won = [&](const Running& claim) {
            return std::holds_alternative<Claimed>(redis.finish<ClaimReply>(claim));
        };
        ASSERT_EQ(std::ranges::count_if(claims, won), 1) << "round " << round;
    }
}

class RedisUuids : public ::testing::Test {
  protected:
    static RedisKey place_of(const std::string& caller) {
        return {.tag = redis_tag(kOrderUuid), .id = digest(caller)};
    }
    Claim claimed(const KeyedRequest& request) {
        Claim claim{request, {}, {random.next()}};
        EXPECT_TRUE(std::holds_alternative<Claimed>(redis.claim(claim)));
        return claim;
    }
    Settled settle(const Claim& claim, const Report& report) {
        return redis.settle({.claim = claim, .intent = report, .age = 1s});
    }
    void store_old_key(const UuidOrder& order, Duration ttl = 1h) {
        redis.ask(script_request(RedisScript::kSwap, {kNames.open_set(0), kNames.key(place_of(order.caller))},
                                 {"closed", "0", "", std::to_string(millis_of(ttl)), order.old_entry()}));
    }
    void lose_everything() {
        server.ask({"EVAL", "redis.call('DEL', unpack(redis.call('KEYS', 'm:*')))", "0"});
    }

    // Returns the key that blocks a retry with new credentials and a new body, if any.
    std::optional<Digest> holder(const std::string& partition = "") {
        const std::string unique = std::to_string(random.next());
        const ClaimReply reply =
            redis.claim({UuidOrder{unique, unique, "/orders", partition}.request(), {}, {random.next()}});
        if (const auto* found = std::get_if<InFlight>(&reply)) return found->key;
        if (const auto* other = std::get_if<OtherCredentials>(&reply)) return other->holder;
        EXPECT_TRUE(std::holds_alternative<Claimed>(reply));
        return std::nullopt;
    }

    RedisServer server;
    Scripts redis{server};
    Random random{1};
};

TEST_F(RedisUuids, ARenewalAnAbortAndAResponseEachRestoreTheUuid) {
    const Claim claim = claimed(UuidOrder{"alice"}.request());
    lose_everything();
    EXPECT_TRUE(redis.renew(claim, 7s));
    EXPECT_EQ(holder(), digest("alice"));
    for (const Report& report : {Report(Aborted{}), Report(completed_with("x"))}) {
        lose_everything();
        EXPECT_NE(settle(claim, report), Settled::kTooLate);
        EXPECT_EQ(holder(), digest("alice"));
    }
}

TEST_F(RedisUuids, ARestoredClaimLeavesTheUuidToItsNewHolder) {
    const Claim claim = claimed(UuidOrder{"alice"}.request());
    lose_everything();
    claimed(UuidOrder{"bob", "changed"}.request());
    EXPECT_TRUE(redis.renew(claim, 7s));
    EXPECT_EQ(settle(claim, Released{}), Settled::kReleased);
    EXPECT_EQ(holder(), digest("bob"));
}

TEST_F(RedisUuids, ARestoredKeyHoldsItsUuidAfterTheNewHolderIsGone) {
    const Claim claim = claimed(UuidOrder{"alice"}.request());
    lose_everything();
    const Claim retry = claimed(UuidOrder{"bob", "changed"}.request());
    EXPECT_EQ(settle(claim, completed_with("paid")), Settled::kRecorded);
    EXPECT_EQ(settle(retry, Released{}), Settled::kReleased);
    EXPECT_EQ(holder(), digest("alice"));
}

// Redis has lost a rejection, and the claim that has corrected a header. Only the first claim is left.
TEST_F(RedisUuids, ALostCorrectionOfAHeaderReplacesTheRejectedClaim) {
    claimed(UuidOrder{"alice"}.request());
    redis.set_clock(Instant{} + 15s);
    EXPECT_EQ(settle({UuidOrder{"alice"}.request(), {}, {1}}, completed_with("same")), Settled::kTooLate);
    const Claim correction{UuidOrder{.caller = "alice", .headers = "bb"}.request(), {}, {2}};
    EXPECT_EQ(settle(correction, completed_with("paid")), Settled::kRecorded);
    EXPECT_EQ(std::get<Replay>(redis.claim({correction.request, {}, {3}})).response->body, "paid");
    EXPECT_EQ(holder(), digest("alice"));
}

TEST_F(RedisUuids, AResentRejectionSparesTheCorrectionOfAHeader) {
    const Report rejection = Completed{{.status = 412, .response = {}, .rejected = true}};
    const Claim first = claimed(UuidOrder{"alice"}.request());
    settle(first, rejection);
    redis.set_clock(Instant{} + 1s);
    const Claim correction = claimed(UuidOrder{.caller = "alice", .headers = "bb"}.request());
    EXPECT_EQ(redis.settle({.claim = first, .intent = rejection, .age = 1s, .again = true}),
              Settled::kTooLate);
    EXPECT_EQ(redis.peek(place_of("alice")).state.owner.token, correction.token);
}

TEST_F(RedisUuids, AResentClaimConfirmsOnlyItsOwnFirstAttempt) {
    const Claim claim = claimed(UuidOrder{"alice"}.request());
    Running resent({.claim = claim, .intent = RedisTransaction::Claiming{}, .again = true});
    bool waits_for_replicas = false;
    while (!resent.finished()) {
        waits_for_replicas = std::get<RedisRequest>(resent.step).needs_replicas;
        redis.advance(resent);
    }
    EXPECT_TRUE(waits_for_replicas);
    EXPECT_TRUE(std::holds_alternative<Claimed>(redis.finish<ClaimReply>(resent)));

    const Claim other{claim.request, {}, {claim.token.value + 1}};
    EXPECT_TRUE(std::holds_alternative<InFlight>(redis.finish<ClaimReply>(
        Running({.claim = other, .intent = RedisTransaction::Claiming{}, .again = true}))))
        << "a resent claim took another request's key";
}

TEST_F(RedisUuids, ALateMarkForReviewDoesNotUndoAResolution) {
    const Claim claim = claimed(UuidOrder{"alice"}.request());
    settle(claim, completed_with("oops", 500));
    Running late({.claim = {claim.request, {}, {1}}, .intent = RedisTransaction::Claiming{}});
    redis.advance(late);
    ASSERT_FALSE(late.finished());
    EXPECT_EQ(holder(), digest("alice"));
    ASSERT_EQ(redis.resolve(place_of("alice"), Resolution::kExecuted), Resolved::kResolved);
    EXPECT_TRUE(std::holds_alternative<Replay>(redis.finish<ClaimReply>(late)));
    EXPECT_FALSE(redis.peek(place_of("alice")).view.needs_review());
}

TEST_F(RedisUuids, AResentResponseKeepsItsKeyUnderReview) {
    const Claim claim = claimed(UuidOrder{"alice"}.request());
    const Report failure = completed_with("oops", 500);
    settle(claim, failure);
    EXPECT_EQ(holder(), digest("alice"));
    EXPECT_EQ(redis.settle({.claim = claim, .intent = failure, .age = 1s, .again = true}),
              Settled::kRecorded);
    EXPECT_TRUE(redis.peek(place_of("alice")).view.needs_review());
    EXPECT_EQ(server.ask({"SCARD", kNames.open_set(0)}), "1");
}

TEST_F(RedisUuids, AnOldKeyHoldsItsUuidOnlyForItsOwnScopeAndUntilItIsFreed) {
    store_old_key({"alice"});
    EXPECT_TRUE(redis.add_old_key(place_of("alice")));
    EXPECT_FALSE(redis.add_old_key(place_of("alice")));
    EXPECT_EQ(holder(), digest("alice"));
    EXPECT_EQ(holder("another tenant"), std::nullopt);
    ASSERT_EQ(redis.resolve(place_of("alice"), Resolution::kForceNotExecuted), Resolved::kResolved);
    EXPECT_EQ(holder(), std::nullopt);
}

TEST_F(RedisUuids, OnlyAFewOldKeysOfOneUuidAreListedAndEachForItsWholeTtl) {
    for (std::size_t i = 0; i <= kRedisOldKeysMax; ++i) {
        const std::string tenant = std::to_string(i);
        store_old_key({.caller = tenant, .partition = tenant}, i == 1 ? 3h : 1h);
        EXPECT_EQ(redis.add_old_key(place_of(tenant)), i < kRedisOldKeysMax);
    }
    for (std::size_t i = 0; i < kRedisOldKeysMax; ++i)
        EXPECT_EQ(holder(std::to_string(i)), digest(std::to_string(i)));
    redis.set_clock(Instant{} + 3h - 1ms);
    EXPECT_EQ(holder("1"), digest("1"));
}

TEST_F(RedisUuids, OtherKeysAreNotListedAsOld) {
    claimed(UuidOrder{"alice"}.request());
    EXPECT_FALSE(redis.add_old_key(place_of("alice")));
    claimed(UuidOrder{"webhook", "event"}.plain_request());
    EXPECT_FALSE(redis.add_old_key(place_of("webhook")));
    claimed(request_of("k"));
    EXPECT_FALSE(redis.add_old_key({.tag = redis_tag("k"), .id = digest("k")}));
}

// Sets up one claim whose owner's commands arrive late.
class RedisLateCommands : public ::testing::Test {
  protected:
    RedisLateCommands() { redis.claim(claim); }
    bool renew() { return redis.renew(claim, 7s); }
    Settled settle(const Report& report, bool again = false) {
        return redis.settle({.claim = claim, .intent = report, .age = 10s, .again = again});
    }
    void lose_claim() {
        server.ask({"DEL", kNames.key(key), kNames.operation(key.tag, key.id), kNames.open_set(key.tag)});
    }

    RedisServer server;
    Scripts redis{server};
    const Claim claim{request_of("k"), {}, {42}};
    const RedisKey key{.tag = redis_tag("k"), .id = digest("k")};
};

TEST_F(RedisLateCommands, ARenewalDoesNotRestoreAReleasedClaim) {
    ASSERT_EQ(server.ask({"CONFIG", "SET", "maxmemory", "1"}), "OK");
    EXPECT_EQ(settle(Released{}, true), Settled::kReleased);
    EXPECT_FALSE(renew());
    EXPECT_GT(std::stol(server.ask({"ZSCORE", "expiry", "m:v3:{825}v:000000000000002a"})), 0);
}

TEST_F(RedisLateCommands, OnlyAResponseRestoresAClaimThatWasResolvedAsNotExecuted) {
    redis.set_clock(Instant{} + claim.policy.attempt);
    ASSERT_EQ(redis.resolve(key, Resolution::kNotExecuted), Resolved::kResolved);
    EXPECT_FALSE(renew());
    EXPECT_EQ(settle(Aborted{}), Settled::kTooLate);
    EXPECT_EQ(settle(completed_with("x")), Settled::kRecorded);
}

TEST_F(RedisLateCommands, AResentResponseDoesNotRestoreAKeyThatWasFreedByForce) {
    ASSERT_EQ(settle(completed_with("failure", 500)), Settled::kRecorded);
    ASSERT_EQ(server.ask({"CONFIG", "SET", "maxmemory", "1"}), "OK");
    ASSERT_EQ(redis.resolve(key, Resolution::kForceNotExecuted), Resolved::kResolved);
    EXPECT_EQ(settle(completed_with("failure", 500), true), Settled::kTooLate);
}

TEST_F(RedisLateCommands, AFullRedisRenewsRestoresAndAbortsAClaim) {
    ASSERT_EQ(server.ask({"CONFIG", "SET", "maxmemory", "1"}), "OK");
    EXPECT_TRUE(renew());
    lose_claim();
    EXPECT_TRUE(renew());
    EXPECT_EQ(settle(Aborted{}), Settled::kUnknown);
}

TEST_F(RedisLateCommands, ARestoringSwapThatArrivesAfterTheReleaseChangesNothing) {
    lose_claim();
    Running renewal({.claim = claim, .intent = RedisTransaction::Renewal{}, .age = 7s});
    redis.advance(renewal);
    EXPECT_EQ(settle(Released{}, true), Settled::kReleased);
    EXPECT_TRUE(std::holds_alternative<NotRenewed>(redis.finish<RenewReply>(renewal)));
}

TEST_F(RedisLateCommands, ARestoredClaimLeavesTheOperationToItsNewHolder) {
    lose_claim();
    ASSERT_TRUE(std::holds_alternative<Claimed>(redis.claim({request_of("k/bob"), {}, {43}})));
    EXPECT_TRUE(renew());
    EXPECT_EQ(settle(Released{}), Settled::kReleased);
    EXPECT_EQ(std::get<InFlight>(redis.claim({request_of("k/carol"), {}, {44}})).key, digest("k/bob"));
}

TEST_F(RedisLateCommands, AResentResponseIsWrittenAgainForTheReplicas) {
    ASSERT_EQ(settle(completed_with("x")), Settled::kRecorded);
    Running resent({.claim = claim, .intent = Report(completed_with("x")), .age = 1min, .again = true});
    redis.advance(resent);
    EXPECT_TRUE(std::get<RedisRequest>(resent.step).needs_replicas);
}

// Redis has lost the fixture's claim, and has another request's rejection instead, as after a failover.
class RedisLostCorrection : public RedisLateCommands {
  protected:
    RedisLostCorrection() {
        lose_claim();
        redis.claim(typo);
        redis.settle({.claim = typo, .intent = rejection()});
    }
    static Report rejection() {
        Completed report = completed_with("declined", 402);
        report.completion.rejected = true;
        return report;
    }
    ClaimReply retry(const std::string& sender) { return redis.claim({request_of(sender), {}, {50}}); }

    const Claim typo{{key.id, digest("typo"), digest("typo"), {}, claim.request.label}, {}, {41}};
};

TEST_F(RedisLostCorrection, ARenewalRestoresTheClaimAndItsOperation) {
    EXPECT_TRUE(renew());
    EXPECT_TRUE(std::holds_alternative<InFlight>(retry("k/bob")));
}

TEST_F(RedisLostCorrection, AnAbortLeavesAnUnknownOutcome) {
    EXPECT_EQ(settle(Aborted{}), Settled::kUnknown);
    EXPECT_TRUE(std::holds_alternative<Unknown>(retry("k")));
}

TEST_F(RedisLostCorrection, AResponseReplacesTheRejection) {
    EXPECT_EQ(settle(completed_with("x"), true), Settled::kRecorded);
    EXPECT_EQ(std::get<Replay>(retry("k")).response->body, "x");
    EXPECT_TRUE(std::holds_alternative<OtherCredentials>(retry("k/bob")));
}

TEST_F(RedisLostCorrection, AResentRejectionReplacesOnlyAnEarlierOne) {
    EXPECT_EQ(settle(rejection(), true), Settled::kTooLate);
    redis.set_clock(Instant{} + 20s);
    EXPECT_EQ(settle(rejection(), true), Settled::kRecorded);
}

// Redis has lost the fixture's claim, and also the rejection before it. It has only the rejected request's
// claim, which is 15 s old, and so older than the lost one.
class RedisLostRejection : public RedisLateCommands {
  protected:
    RedisLostRejection() {
        lose_claim();
        redis.claim(typo);
        redis.set_clock(Instant{} + 15s);
    }
    ClaimReply retry(const std::string& sender) { return redis.claim({request_of(sender), {}, {50}}); }
    OwnerToken owner() { return redis.peek(key).state.owner.token; }

    const Claim typo{{key.id, digest("typo"), digest("typo"), {}, claim.request.label}, {}, {41}};
};

TEST_F(RedisLostRejection, ARenewalRestoresTheClaimAndItsOperation) {
    EXPECT_TRUE(renew());
    EXPECT_TRUE(std::holds_alternative<InFlight>(retry("k/bob")));
    EXPECT_FALSE(redis.renew(typo, 15s));
}

TEST_F(RedisLostRejection, AnAbortLeavesAnUnknownOutcome) {
    EXPECT_EQ(settle(Aborted{}), Settled::kUnknown);
    EXPECT_TRUE(std::holds_alternative<OtherCredentials>(retry("k/bob")));
}

TEST_F(RedisLostRejection, AResponseReplacesAnUnknownOutcome) {
    redis.set_clock(Instant{} + typo.policy.lease);
    ASSERT_EQ(redis.peek(key).view.phase, KeyPhase::kUnknown);
    ASSERT_EQ(settle(completed_with("x")), Settled::kRecorded);
    EXPECT_EQ(std::get<Replay>(retry("k")).response->body, "x");
    EXPECT_TRUE(std::holds_alternative<OtherCredentials>(retry("k/bob")));
}

TEST_F(RedisLostRejection, ARestoredClaimLeavesTheOperationToItsNewHolder) {
    ASSERT_TRUE(std::holds_alternative<Claimed>(retry("k/bob")));
    EXPECT_TRUE(renew());
    EXPECT_EQ(settle(Released{}), Settled::kReleased);
    EXPECT_EQ(std::get<InFlight>(retry("k/carol")).key, digest("k/bob"));
}

TEST_F(RedisLostRejection, NeitherARejectionNorAReleaseFreesTheEarlierClaim) {
    Completed rejection = completed_with("declined", 402);
    rejection.completion.rejected = true;
    EXPECT_EQ(settle(rejection), Settled::kTooLate);
    EXPECT_EQ(settle(Released{}), Settled::kTooLate);
    EXPECT_EQ(owner(), typo.token);
}

TEST_F(RedisLostRejection, ALaterClaimStays) {
    EXPECT_FALSE(redis.renew(claim, 16s));
    for (const Report& report : {Report(completed_with("x")), Report(Aborted{})})
        EXPECT_EQ(redis.settle({.claim = claim, .intent = report, .age = 16s}), Settled::kTooLate);
    EXPECT_EQ(owner(), typo.token);
}

TEST_F(RedisLostRejection, AnEarlierResponseStays) {
    ASSERT_EQ(redis.settle({.claim = typo, .intent = Report(completed_with("x")), .age = 15s}),
              Settled::kRecorded);
    EXPECT_EQ(settle(completed_with("y")), Settled::kTooLate);
}

TEST_F(RedisLateCommands, ALostClaimSparesAnEarlierOneThatHoldsItsOperation) {
    redis.set_clock(Instant{} + 15s);
    EXPECT_FALSE(redis.renew({claim.request, {}, {43}}, 7s));
}

TEST_F(RedisLateCommands, AResolutionSparesALaterClaim) {
    const Running resolution(RedisTransaction::resolution_of(redis.peek(key), Resolution::kForceNotExecuted));
    lose_claim();
    ASSERT_EQ(redis.settle({.claim = {request_of("k"), {}, {43}}, .intent = Report(completed_with("x"))}),
              Settled::kRecorded);
    EXPECT_EQ(redis.finish<Resolved>(resolution), Resolved::kNotUnknown);
}

}  // namespace
}  // namespace outrider::idempotency::test::redis_model_test
