// An operator's queries to a real Redis: listing, counting and resolving.
#include <set>

#include "tests/filters/idempotency/redis/fixture.h"

namespace outrider::idempotency::test::redis_operator_test {
namespace {

using Ids = std::set<Digest>;

struct Operator : Worker {
    explicit Operator(const config::StoreSettings& settings)
        : Worker(settings), store(make_redis_store(settings, run.loop(), metrics())) {}

    template <typename T, typename Start>
    T await(const Start& start) {
        std::optional<T> got;
        run.in_event([&] { start([&](T said) { got.emplace(std::move(said)); }); });
        EXPECT_TRUE(run.until([&] { return got.has_value(); }));
        return std::move(got.value());
    }
    StoreStatus status() {
        return await<StoreStatus>([&](auto done) { store->status(done); });
    }
    KeyView inspect(const std::string& key) {
        return await<Result<KeyView>>([&](auto done) { store->inspect(digest(key), done); }).value();
    }
    Resolved resolve(const std::string& key, Resolution resolution) {
        return await<Result<Resolved>>([&](auto done) { store->resolve(digest(key), resolution, done); })
            .value();
    }
    Ids list(KeyQuery query) {
        Ids ids;
        steps = 0;
        do {
            const KeyPage page = await<Result<KeyPage>>([&](auto done) { store->list(query, done); }).value();
            for (const KeyView& view : page.keys)
                ids.insert(view.id);
            query.cursor = page.cursor;
            ++steps;
        } while (!query.cursor.empty());
        return ids;
    }
    Ids list_unknown() { return list({KeyPhase::kUnknown, {}, {}}); }
    void report(const std::string& key, Report outcome) {
        TestCall call;
        settle(asked(call, key), key, std::move(outcome));
    }

    std::unique_ptr<Store> store;
    int steps = 0;  // of the last listing
};

// Writes keys that the index has missed, whose ids are the numbers from `first` to `last`.
void add_unindexed_keys(const RedisServer& server, const std::string& phase, int first, int last) {
    const std::string script = R"(
        for i = ARGV[2], ARGV[3] do
          redis.call('HSET', string.format('outrider:%064x', i), 'phase', ARGV[1], 'fingerprint', 'f',
            'token', i, 'generation', redis.call('INCR', 'outrider:generation'), 'again', 0, 'why', 0,
            'status', 200, 'claimed', 1, 'lease_end', 2, 'expires', '7159436282983476',
            'renewed_until', 2, 'window_end', '7159436282983476', 'operation', 'o', 'key', 'k')
        end
        return 'OK')";
    ASSERT_EQ(server.ask({"EVAL", script, "0", phase, std::to_string(first), std::to_string(last)}), "OK");
}

TEST(RedisOperator, FindsAKeyInEveryStateByTheClientsKey) {
    const RedisServer server;
    Operator admin(settings_for(server));
    TestCall open;
    admin.settle(admin.asked(open, "k/alice", {}, "one"), "k/alice", completed_with("12345", 202));
    const KeyView view = admin.inspect("k/alice");
    EXPECT_EQ(view.label, (KeyLabel{"payments", "k", "id of k/alice"}));
    EXPECT_EQ(view.status, 202);
    EXPECT_TRUE(view.replayable);
    EXPECT_EQ(view.response_bytes, 6u);
    EXPECT_EQ(view.expires.unix_micros - view.claimed.unix_micros, 24 * 3'600'000'000LL);
    admin.report("cut", Aborted{});
    EXPECT_EQ(admin.list({{}, "k", {}}), Ids{digest("k/alice")});
    EXPECT_EQ(admin.list({{}, "cut", {}}), Ids{digest("cut")});
    EXPECT_EQ(admin.list({{}, "none", {}}), Ids{});
    const std::string label = server.ask({"EVAL", "return 'outrider:label:' .. redis.sha1hex('k')", "0"});
    EXPECT_GT(std::stol(server.ask({"PTTL", label})), 0) << "the index expires with its keys";
}

TEST(RedisOperator, ResolvesOnlyUnknownKeys) {
    const RedisServer server;
    Operator admin(settings_for(server));
    admin.report("done", completed_with("x"));
    admin.report("cut", Aborted{});
    EXPECT_EQ(admin.status().unknown, 1u);
    EXPECT_EQ(admin.resolve("done", Resolution::kNotExecuted), Resolved::kNotUnknown);
    EXPECT_EQ(admin.resolve("none", Resolution::kExecuted), Resolved::kAbsent);
    EXPECT_EQ(admin.resolve("cut", Resolution::kNotExecuted), Resolved::kTooEarly);
    EXPECT_EQ(admin.resolve("cut", Resolution::kExecuted), Resolved::kResolved);
    const StoreStatus status = admin.status();
    EXPECT_TRUE(status.ok) << status.problem;
    EXPECT_EQ(status.unknown, 0u);
    EXPECT_EQ(server.ask({"HGET", "outrider:" + digest("cut").hex(), "status"}), "200");
    EXPECT_EQ(admin.inspect("cut").status, 0);
}

TEST(RedisOperator, AKeyOfADeadSidecarIsUnknownAfterItsLease) {
    const RedisServer server;
    Operator admin(settings_for(server));
    {
        Worker killed(settings_for(server));
        TestCall call;
        killed.asked(call, "k", {.lease = 50ms});
    }
    TestCall retry;
    EXPECT_NE(admin.asked(retry, "k").as<OutcomeUnknown>(), nullptr);
    EXPECT_EQ(admin.status().unknown, 1u);
    EXPECT_EQ(admin.list_unknown(), Ids{digest("k")});
    // The stored field lease_end holds the end of the attempt.
    const KeyView view = admin.inspect("k");
    EXPECT_EQ(view.attempt_end.unix_micros - view.claimed.unix_micros, 90'000'000);
    EXPECT_EQ(server.ask({"HGET", "outrider:" + digest("k").hex(), "lease_end"}),
              std::to_string(view.attempt_end.unix_micros));
}

TEST(RedisOperator, KeysThatTheIndexMissedAreScannedOnceAndInSteps) {
    const RedisServer server;
    Operator admin(settings_for(server));
    admin.report("new", Aborted{});
    add_unindexed_keys(server, "done", 1, 3000);
    add_unindexed_keys(server, "unknown", 3001, 3002);
    add_unindexed_keys(server, "in_flight", 3003, 3003);
    EXPECT_EQ(admin.list_unknown().size(), 4u);
    EXPECT_GT(admin.steps, 3);
    EXPECT_EQ(admin.list_unknown().size(), 4u);
    EXPECT_EQ(admin.steps, 1);
    EXPECT_EQ(admin.list({}).size(), 3004u);
    // An eviction does not update the index.
    server.ask({"DEL", "outrider:" + digest("new").hex()});
    EXPECT_EQ(admin.list_unknown().size(), 3u);
    EXPECT_EQ(admin.status().unknown, 3u);
}

TEST(RedisOperator, PermissionsWithoutTheIndexServeRequestsAndAreAProblem) {
    const RedisServer server;
    ASSERT_EQ(server.ask({"ACL",         "SETUSER",      "ada",      "on",       ">pw",
                          "~outrider:*", "&outrider:*",  "+evalsha", "+eval",    "+script|load",
                          "+hmget",      "+hset",        "+hstrlen", "+hexists", "+del",
                          "+incr",       "+set",         "+pexpire", "+time",    "+publish",
                          "+subscribe",  "+unsubscribe", "+ping",    "+role",    "+info"}),
              "OK");
    config::StoreSettings settings = settings_for(server);
    settings.url.user = "ada";
    settings.url.password = "pw";
    Operator admin(settings);
    admin.report("done", completed_with("x"));
    admin.report("free", Released{});
    admin.report("cut", Aborted{});
    EXPECT_EQ(admin.errors.value(), 0u);
    const StoreStatus status = admin.status();
    EXPECT_NE(status.problem.find("permissions"), std::string::npos) << status.problem;
    EXPECT_EQ(status.unknown, std::nullopt);

    ASSERT_EQ(server.ask({"ACL", "SETUSER", "ada", "+get", "+hdel", "+hincrby", "+scan", "+zadd", "+zcount",
                          "+zrangebyscore", "+zrem", "+zscan"}),
              "OK");
    EXPECT_EQ(admin.list_unknown(), Ids{digest("cut")});
    EXPECT_TRUE(admin.status().ok);
}

}  // namespace
}  // namespace outrider::idempotency::test::redis_operator_test
