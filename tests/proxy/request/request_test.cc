#include "proxy/request/request.h"

#include <atomic>

#include <gtest/gtest.h>

#include "proxy/request/worker_context.h"

namespace outrider::proxy::request_test {
namespace {

class TestWorker final : public WorkerContext {
  public:
    TestWorker(const std::atomic<std::size_t>& idle_max, TraceExporter::Buffer& traces)
        : WorkerContext(0, idle_max, nullptr, traces) {}
};

class PooledRequest : public testing::Test {
  protected:
    std::atomic<std::size_t> idle_max_{0};
    uv::Loop main_;
    TraceExporter traces_{main_, 1};
    TestWorker worker_{idle_max_, traces_.buffer(0)};
};

// Changes at least one member of each part of a request.
void use(Request& request) {
    request.began = Instant{} + std::chrono::seconds(1);
    request.is_poll = true;
    request.partition = 3;
    request.claim = request.arena.copy("claim");
    request.attempt_end = request.began;
    request.sent = true;
    request.attempts = 2;
    request.upstream_time = Duration(1);
    request.own_head().content_length = 4;
    request.context.caller = "alice";
    request.context.grpc = true;
    request.context.edits.added.add("A", "b");
    request.context.response_fields.add("Set-Cookie", "secret");
    request.body.replace("body");
    request.body.start_discarding();
    ASSERT_TRUE(request.reserve_bytes(10));
}

TEST_F(PooledRequest, AReusedRequestEqualsAFreshOne) {
    use(*worker_.new_request());
    const Ref<Request> reused = worker_.new_request();
    EXPECT_EQ(reused->began, Instant{});
    EXPECT_FALSE(reused->is_poll || reused->sent || reused->owns_key() || reused->upstream_time);
    EXPECT_EQ(reused->partition, 0u);
    EXPECT_EQ(reused->claim, "");
    EXPECT_EQ(reused->attempts, 0u);
    EXPECT_EQ(reused->own_head().content_length, 0u);
    EXPECT_EQ(reused->context.caller, "");
    EXPECT_FALSE(reused->context.grpc);
    EXPECT_TRUE(reused->context.edits.added.all().empty());
    EXPECT_TRUE(reused->context.response_fields.all().empty());
    EXPECT_EQ(reused->body.text(), "");
    EXPECT_FALSE(reused->body.complete() || reused->body.discarding());
    EXPECT_EQ(reused->reserved_bytes(), 0u);
}

TEST_F(PooledRequest, ABatchInheritsTheRoutingOfItsPartAndNothingThatThePartHasSent) {
    const RouteEntry route{};
    const Ref<Request> part = worker_.new_request();
    use(*part);
    part->route = &route;
    const Ref<Request> batch = worker_.new_request();
    batch->begin_batch(*part);
    EXPECT_TRUE(batch->is_batch);
    EXPECT_EQ(batch->began, part->began);
    EXPECT_EQ(batch->route, &route);
    EXPECT_EQ(batch->context.caller, "alice");
    EXPECT_FALSE(batch->sent || batch->owns_key());
    EXPECT_EQ(batch->claim, "");
    EXPECT_TRUE(batch->context.response_fields.all().empty());
}

TEST_F(PooledRequest, APipelineUserCoversTheListenerTheCallerAndEachCredential) {
    const auto user_of = [&](const std::string& listener_name, std::string_view caller,
                             http::Field credential) {
        config::ListenerSettings listener;
        listener.name = listener_name;
        http::RequestHead head;
        const Ref<Request> request = worker_.new_request();
        request->configuration = Ref<WorkerSnapshot>(new WorkerSnapshot);
        request->configuration->shared = std::make_shared<Snapshot>();
        request->context.request = &head;
        request->context.listener = &listener;
        request->context.caller = caller;
        request->context.edits.added.add(credential.name, credential.value);
        return request->pipeline_user();
    };
    const PipelineUser user = user_of("public", "web", {"X-Api-Key", "a"});
    EXPECT_EQ(user_of("public", "web", {"X-Api-Key", "a"}), user);
    EXPECT_NE(user_of("internal", "web", {"X-Api-Key", "a"}), user);
    EXPECT_NE(user_of("public", "admin", {"X-Api-Key", "a"}), user);
    EXPECT_NE(user_of("public", "web", {"Authorization", "a"}), user);
    EXPECT_NE(user_of("public", "web", {"X-Api-Key", "b"}), user);
}

}  // namespace
}  // namespace outrider::proxy::request_test
