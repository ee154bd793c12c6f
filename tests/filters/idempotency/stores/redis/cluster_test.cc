// Tests hash tags, redirects and risks with tables of cases, and wait_replicas against a real replica.
#include "filters/idempotency/stores/redis/cluster.h"

#include <array>

#include "filters/idempotency/stores/redis/info.h"
#include "tests/filters/idempotency/stores/redis/fixture.h"

namespace outrider::idempotency::test::redis_cluster_test {
namespace {

TEST(RedisCluster, EveryPrefixGetsAHashTagAndKeepsItsOwn) {
    EXPECT_EQ(with_hash_tag("outrider:"), "outrider:{keys}:");
    EXPECT_EQ(with_hash_tag(""), "{keys}:");
    EXPECT_EQ(with_hash_tag("a{b}:"), "a{b}:");
    EXPECT_EQ(with_hash_tag("a{"), "a{{keys}:");
    EXPECT_EQ(with_hash_tag("}a"), "}a{keys}:");
    EXPECT_EQ(with_hash_tag("a{}"), "{keys}:a{}");
}

TEST(RedisCluster, SlotsAreThoseOfTheSpecification) {
    EXPECT_EQ(hash_slot("123456789"), 0x31c3);
    EXPECT_EQ(hash_slot("a{123456789}{b}"), 0x31c3);
    EXPECT_NE(hash_slot("a{}{123456789}"), 0x31c3);
}

TEST(RedisCluster, TheTagsSpreadEvenlyOverTheMasters) {
    const RedisNames names{.prefix = "outrider:", .sharded = true};
    for (std::size_t masters = 2; masters <= 12; ++masters) {
        std::vector<std::size_t> tags(masters);
        for (std::size_t tag = 0; tag < kRedisTags; ++tag)
            ++tags[hash_slot(names.open_set(tag)) * masters / kRedisSlots];
        EXPECT_LE(std::ranges::max(tags) * masters * 100 / kRedisTags, 108u) << masters << " masters";
    }
}

TEST(RedisHandshake, RefusesAServerWithoutKeepTtl) {
    config::StoreSettings settings;
    settings.url.hosts = {{"redis", 6379}};
    RedisHandshake handshake(settings, settings.url.hosts.front(), {});
    std::optional<RedisFailure> failure;
    for (const std::string& command : handshake.take_commands()) {
        std::string text =
            command == redis_command({"INFO"}) ? "# Server\r\nredis_version:5.0.14\r\n" : "probed";
        redisReply reply{};
        reply.type = REDIS_REPLY_STRING;
        reply.str = text.data();
        reply.len = text.size();
        failure = handshake.on_reply(reply);
    }
    ASSERT_TRUE(failure);
    EXPECT_EQ(failure->kind, RedisError::kTooOld);
}

TEST(RedisCluster, ARedirectNamesTheNextServer) {
    const config::HostPort from{"seed", 1};
    const auto read = [&](std::string text, int type = REDIS_REPLY_ERROR) {
        redisReply reply{};
        reply.type = type;
        reply.str = text.data();
        reply.len = text.size();
        return read_redirect(reply, from);
    };
    EXPECT_EQ(read("MOVED 3999 10.0.0.1:6381"),
              (RedisRedirect{.server = {"10.0.0.1", 6381}, .asking = false}));
    EXPECT_EQ(read("ASK 3999 node.example:7"),
              (RedisRedirect{.server = {"node.example", 7}, .asking = true}));
    EXPECT_EQ(read("MOVED 3999 2001:db8::1:7"),
              (RedisRedirect{.server = {"2001:db8::1", 7}, .asking = false}));
    EXPECT_EQ(read("MOVED 3999 :7"), (RedisRedirect{.server = {"seed", 7}, .asking = false}));
    for (const char* text : {"MOVED ", "MOVED 1 h", "MOVED 1 h:0", "MOVED 1 h:65536", "MOVED 1 ?:7",
                             "MOVED 1 unix:/run/x:7", "CLUSTERDOWN The cluster is down", ""})
        EXPECT_FALSE(read(text)) << text;
    EXPECT_FALSE(read("MOVED 3999 10.0.0.1:6381", REDIS_REPLY_STRING));
}

TEST(RedisInfo, NamesEachRiskUnlessTheLossIsAccepted) {
    const auto risks = [](const std::string& fields, bool accept_loss = false) {
        config::StoreSettings settings;
        settings.accept_loss = accept_loss;
        return redis_risks(read_redis_info("# Server\r\n" + fields), settings).size();
    };
    EXPECT_EQ(risks("maxmemory_policy:noeviction\r\naof_enabled:1\r\n"), 0u);
    EXPECT_EQ(risks("maxmemory_policy:noeviction\r\naof_enabled:0\r\n"), 1u);
    EXPECT_EQ(risks("maxmemory_policy:volatile-lru\r\naof_enabled:1\r\n"), 1u);
    EXPECT_EQ(risks("maxmemory_policy:allkeys-lru\r\naof_enabled:0\r\n"), 2u);
    EXPECT_EQ(risks("maxmemory_policy:allkeys-lru\r\naof_enabled:0\r\n", true), 0u);
    EXPECT_EQ(risks("maxmemory_policy:noeviction\r\n"), 1u);
    EXPECT_EQ(risks(""), 1u);
}

TEST(RedisInfo, RefusesASetupOnlyForSettingsThatAreKnownToLoseKeys) {
    const auto refusal = [](const std::string& fields) {
        return redis_setup_refusal(read_redis_info("# Server\r\n" + fields));
    };
    EXPECT_EQ(refusal("maxmemory_policy:noeviction\r\naof_enabled:1\r\n"), "");
    EXPECT_EQ(refusal("maxmemory_policy:noeviction\r\n"), "");
    EXPECT_EQ(refusal(""), "");
    EXPECT_NE(refusal("aof_enabled:0\r\n").find("`--appendonly yes --appendfsync always`"),
              std::string::npos);
    EXPECT_NE(refusal("maxmemory_policy:volatile-lru\r\n").find("`--maxmemory-policy noeviction`"),
              std::string::npos);
}

TEST(RedisInfo, GivesTheStoreItsMemoryAndItsRisks) {
    const RedisServer server({"--maxmemory", "50000000"});
    LoopRun run;
    config::StoreSettings settings = settings_for(server);
    const Worker sets_up_the_store(settings);
    settings.accept_loss = false;
    const auto store = make_redis_store(settings, run.loop(), {});
    std::optional<StoreStatus> status;
    run.in_event([&] { store->status([&](StoreStatus said) { status = std::move(said); }); });
    ASSERT_TRUE(run.until([&] { return status.has_value(); }));
    EXPECT_TRUE(status->ok) << status->problem;
    EXPECT_EQ(status->risks.size(), 1u);
    EXPECT_GT(status->memory_bytes, 0u);
    EXPECT_EQ(status->memory_bytes_max, 50'000'000u);
}

TEST(RedisReplicas, ClaimsShareAWaitAndOnlyClaimsAndResponsesWait) {
    const RedisServer master;
    RedisServer replica({"--replicaof", "127.0.0.1", std::to_string(master.port())});
    config::StoreSettings settings = settings_for(master);
    settings.wait_replicas = 1;
    settings.operation_timeout = 60s;
    Worker worker(settings);
    ASSERT_TRUE(worker.eventually(
        [&] { return master.ask({"INFO", "replication"}).find("state=online") != std::string::npos; }));
    const auto waits = [&] {
        const std::string label = "cmdstat_wait:calls=";
        const std::string stats = master.ask({"INFO", "commandstats"});
        const std::size_t at = stats.find(label);
        return at == std::string::npos ? 0 : std::stoi(stats.substr(at + label.size()));
    };
    std::array<TestCall, 50> calls;
    worker.run.in_event([&] {
        for (std::size_t i = 0; i < calls.size(); ++i)
            worker.client->claim(calls[i], request_of(std::to_string(i)), {}, worker.run.loop().now());
    });
    ASSERT_TRUE(worker.run.until([&] { return calls.back().results == 1; }));
    EXPECT_EQ(phase_in(replica, name_in_redis("49")), "in_flight");
    EXPECT_EQ(waits(), 1);
    worker.settle(calls[0], "0", completed_with("booked"));
    EXPECT_TRUE(calls[0].durable);
    EXPECT_EQ(waits(), 2);

    replica.pause();
    TestCall retry;
    EXPECT_NE(worker.asked(retry, "0").as<Replay>(), nullptr);
    worker.settle(calls[1], "1", Released{});
    EXPECT_EQ(waits(), 2);
}

TEST(RedisReplicas, AServerThatRefusesWaitGetsNoRequestThrough) {
    const RedisServer server({"--rename-command", "WAIT", ""});
    config::StoreSettings settings = settings_for(server);
    settings.wait_replicas = 1;
    Worker worker(settings);
    TestCall call;
    EXPECT_NE(worker.asked(call, "k").as<StoreFailed>(), nullptr);
    EXPECT_TRUE(worker.eventually([&] { return server.ask({"EXISTS", name_in_redis("k")}) == "0"; }));
    EXPECT_NE(worker.shared->error_log.problem().find("'WAIT'"), std::string::npos);
}

TEST(RedisMembership, ForeignNodeIsRefusedWhileAKnownNodeResponds) {
    RedisMembership cluster;
    Instant now{};
    for (int round = 0; round < 3; ++round) {
        now += RedisMembership::kRebuiltAfter;
        EXPECT_TRUE(cluster.admits({"a", std::to_string(round)}, now));
        EXPECT_FALSE(cluster.admits({"x", "y"}, now));
        EXPECT_FALSE(cluster.admits({}, now));
    }
    EXPECT_TRUE(cluster.admits({"x", "y"}, now + RedisMembership::kRebuiltAfter));
    EXPECT_FALSE(cluster.admits({"a"}, now + RedisMembership::kRebuiltAfter));
}

}  // namespace
}  // namespace outrider::idempotency::test::redis_cluster_test
