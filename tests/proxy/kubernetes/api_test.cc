// Tests the attempts of one API call. The test itself acts as the servers.
#include "proxy/kubernetes/api.h"

#include <deque>
#include <optional>

#include "tests/base/uv/loop_fixture.h"

namespace outrider::kubernetes::api_test {
namespace {

using namespace std::chrono_literals;

class ApiCallRealTime : public testing::Test {
  protected:
    ApiCallRealTime() {
        const auto send = [this](http::FetchRequest request, http::FetchSink sink) {
            return http::fetch(run_.loop(), {uv::local_address(listening_)}, std::move(request),
                               std::move(sink));
        };
        const auto done = [this](const http::FetchResult& result) { status_ = result.head.status; };
        const http::FetchRequest put{.method = "PUT", .path = "/", .authority = "a", .timeout = 1h};
        run_.in_event([&] { call_.emplace(run_.loop(), send, put, 50ms, done); });
    }
    ~ApiCallRealTime() override {
        call_.reset();
        servers_.clear();
        run_.settle();
        ::close(listening_);
    }

    // Waits for the attempt with this index, responds, and waits until the call has read the response.
    void respond(std::size_t attempt, int status) {
        ASSERT_TRUE(run_.until([&] {
            accept_all();
            return attempt < servers_.size() && servers_[attempt].got("\r\n\r\n");
        }));
        servers_[attempt].send("HTTP/1.1 " + std::to_string(status) + " X\r\nContent-Length: 0\r\n\r\n");
        ASSERT_TRUE(run_.until([&] { return servers_[attempt].over(); }));
    }
    void accept_all() {
        while (true) {
            const int fd = ::accept4(listening_, nullptr, nullptr, SOCK_CLOEXEC);
            if (fd < 0) return;
            servers_.emplace_back(run_.loop(), fd);
        }
    }

    http::test::LoopRun run_;
    const int listening_ = http::test::listen_on_loopback();
    std::deque<http::test::Peer> servers_;
    std::optional<Api::Call> call_;
    int status_ = 0;
};

TEST_F(ApiCallRealTime, ConflictOnAResentWriteDoesNotHideTheFirstSuccess) {
    respond(1, 409);
    respond(0, 200);
    EXPECT_EQ(status_, 200);
}

TEST_F(ApiCallRealTime, ASilentCallIsStillRepeatedAfterAServerError) {
    respond(1, 503);
    respond(2, 200);
    EXPECT_EQ(status_, 200);
}

}  // namespace
}  // namespace outrider::kubernetes::api_test
