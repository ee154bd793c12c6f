// Tests failovers in which real Sentinels replace a killed master or a healthy one.
#include "filters/idempotency/stores/redis/sentinels.h"
#include "tests/base/uv/free_port.h"
#include "tests/filters/idempotency/stores/redis/fixture.h"

namespace outrider::idempotency::test::redis_sentinel_test {
namespace {

bool server_has(const RedisServer& server, const std::string& key) {
    return phase_in(server, key) == "done";
}

std::string monitor_line(const RedisServer& master) {
    return "sentinel monitor payments 127.0.0.1 " + std::to_string(master.port()) + " 1";
}

RedisServer sentinel_of(const RedisServer& master) {
    return RedisServer::sentinel({monitor_line(master), "sentinel down-after-milliseconds payments 300",
                                  "sentinel failover-timeout payments 3000"});
}

config::StoreSettings settings_of(std::vector<config::HostPort> sentinels, const std::string& service) {
    config::StoreSettings settings;
    settings.name = "orders";
    settings.kind = config::StoreKind::kRedis;
    settings.url.sentinel = true;
    settings.url.hosts = std::move(sentinels);
    settings.url.service = service;
    settings.accept_loss = true;
    settings.operation_timeout = 2s;
    settings.connect_timeout = 500ms;
    return settings;
}

// A worker that tracks the Sentinels on its own loop.
struct Follower : Worker {
    explicit Follower(const config::StoreSettings& settings, Duration ask_every = 1s)
        : Worker(settings, false), sentinels(run.loop(), shared->settings, shared->master, ask_every) {}

    bool becomes_ready() {
        return run.until([&] { return client->ready(); });
    }
    bool hears(const RedisServer& server, const std::vector<std::string>& command, const std::string& part) {
        return eventually([&] { return server.ask(command).find(part) != std::string::npos; });
    }
    void book(const std::string& key) {
        TestCall call;
        settle(asked(call, key), key, completed_with("booked"));
        EXPECT_TRUE(call.durable);
    }

    RedisSentinels sentinels;
};

TEST(RedisSentinel, APlannedFailoverIsFollowedByItsAnnouncementsAndLosesNoKey) {
    const RedisServer master;
    RedisServer replica({"--replicaof", "127.0.0.1", std::to_string(master.port())});
    ASSERT_TRUE(Worker(settings_for(master)).eventually([&] {
        return master.ask({"INFO", "replication"}).find("state=online") != std::string::npos;
    }));
    const RedisServer sentinel = RedisServer::sentinel({monitor_line(master)});
    config::StoreSettings settings = settings_of({sentinel.address()}, "payments");
    settings.connect_timeout = 10s;
    Follower worker(settings, 1h);
    ASSERT_TRUE(worker.becomes_ready());
    TestCall in_flight, refused, retry;
    worker.asked(in_flight, "in flight");
    worker.book("before");
    ASSERT_TRUE(worker.eventually([&] { return server_has(replica, name_in_redis("before")); }));
    ASSERT_TRUE(worker.hears(sentinel, {"CLIENT", "LIST"}, " sub=3 "));
    ASSERT_TRUE(worker.hears(sentinel, {"SENTINEL", "replicas", "payments"}, "master-link-status\nok"));

    // The promotion cannot finish while the replica is paused.
    replica.pause();
    ASSERT_EQ(sentinel.ask({"SENTINEL", "FAILOVER", "payments"}), "OK");
    ASSERT_TRUE(worker.run.until(
        [&] { return worker.shared->error_log.problem().find("promoting a replica") != std::string::npos; }));
    EXPECT_NE(worker.asked(refused, "during").as<StoreFailed>(), nullptr);
    worker.run.in_event([&] {
        worker.client->settle(in_flight, digest("in flight"), in_flight.owner(), completed_with("late"));
    });
    replica.resume();

    ASSERT_TRUE(worker.becomes_ready());
    worker.book("during");
    EXPECT_TRUE(server_has(replica, name_in_redis("during")));
    EXPECT_TRUE(server_has(replica, name_in_redis("in flight")));
    EXPECT_NE(worker.asked(retry, "before").as<Replay>(), nullptr);
}

TEST(RedisSentinel, ASentinelThatAnnouncesNothingIsAskedEverySecond) {
    const RedisServer first, second;
    const RedisServer sentinel =
        RedisServer::sentinel({monitor_line(first), "user default on nopass ~* &* +@all -subscribe"});
    Follower worker(settings_of({sentinel.address()}, "payments"));
    ASSERT_TRUE(worker.becomes_ready());
    sentinel.ask({"SENTINEL", "REMOVE", "payments"});
    sentinel.ask({"SENTINEL", "MONITOR", "payments", "127.0.0.1", std::to_string(second.port()), "1"});
    ASSERT_TRUE(worker.run.until([&] { return !worker.client->ready(); }));
    ASSERT_TRUE(worker.becomes_ready());
    worker.book("k");
    EXPECT_TRUE(server_has(second, name_in_redis("k")));
}

TEST(RedisSentinel, AWorkingMasterIsKeptWhenAllSentinelsAreGone) {
    const RedisServer master;
    RedisServer sentinel = RedisServer::sentinel({monitor_line(master)});
    Follower worker(settings_of({sentinel.address()}, "payments"));
    ASSERT_TRUE(worker.becomes_ready());
    sentinel.kill();
    ASSERT_TRUE(worker.run.until([&] { return !worker.shared->master.get().problem.empty(); }));
    worker.book("k");
}

// One of two Sentinels is not a majority, so the first choice waits until the other one has failed.
TEST(RedisSentinel, ASentinelThatNeverRepliesCountsAsFailed) {
    const RedisServer master;
    RedisServer frozen = RedisServer::sentinel({monitor_line(master)});
    const RedisServer working = RedisServer::sentinel({monitor_line(master)});
    frozen.pause();
    Follower worker(settings_of({frozen.address(), working.address()}, "payments"));
    ASSERT_TRUE(worker.becomes_ready()) << "the store still waits for the frozen Sentinel";
    worker.book("k");
}

TEST(RedisSentinel, TheStoreFollowsTheMasterThroughAFailover) {
    const LogText log;
    RedisServer master;
    const RedisServer replica({"--replicaof", "127.0.0.1", std::to_string(master.port())});
    const RedisServer sentinel = sentinel_of(master);
    // The first Sentinel is down.
    Follower worker(settings_of({{"127.0.0.1", uv::free_port()}, sentinel.address()}, "payments"));
    ASSERT_TRUE(worker.becomes_ready());
    TestCall first, duplicate, fresh;
    worker.settle(worker.asked(first, "k"), "k", completed_with("before"));
    EXPECT_TRUE(first.durable);
    const std::string key = name_in_redis("k");
    ASSERT_TRUE(worker.eventually([&] { return server_has(replica, key); }));
    ASSERT_TRUE(worker.eventually([&] {
        return sentinel.ask({"SENTINEL", "replicas", "payments"}).find(std::to_string(replica.port())) !=
               std::string::npos;
    }));
    master.kill();
    ASSERT_TRUE(worker.run.until([&] { return !worker.client->ready(); }));
    ASSERT_TRUE(worker.run.until([&] { return worker.client->ready(); })) << log.text();
    const auto* replay = worker.asked(duplicate, "k").as<Replay>();
    ASSERT_NE(replay, nullptr) << log.text();
    EXPECT_EQ(replay->response->body, "before");
    EXPECT_NE(worker.asked(fresh, "new").as<Forward>(), nullptr);
    EXPECT_NE(log.count("is responding again"), 0u) << log.text();
}

TEST(RedisSentinel, AnUnknownMasterIsReported) {
    const RedisServer master;
    const RedisServer sentinel = sentinel_of(master);
    const LogText log;
    Follower worker(settings_of({sentinel.address()}, "paymets"));
    ASSERT_TRUE(worker.run.until([&] { return !worker.shared->error_log.problem().empty(); }));
    EXPECT_EQ(log.count("no Sentinel reports a master for \"paymets\""), 1u) << log.text();
    EXPECT_EQ(log.count("the Sentinel knows no master of that name"), 1u) << log.text();
}

}  // namespace
}  // namespace outrider::idempotency::test::redis_sentinel_test
