// Tests a pipelined connection and its rules over real sockets, against a server that the test scripts. Every
// body names its request, so a misrouted response is detected.
#pragma once

#include <algorithm>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "proxy/upstream/pipeline_driver.h"
#include "tests/base/uv/loop_fixture.h"

namespace outrider::proxy::test {
using namespace std::chrono_literals;
using http::test::LoopRun;
using http::test::Peer;

// Records the outcome of one request.
class TestRequest final : public http::ClientHandler {
  public:
    std::string name;
    http::ClientStream* stream = nullptr;

    // Lists the callbacks so far, such as "200;end;".
    std::string heard;

    std::string body;
    http::ClientFailure failure;
    std::function<void()> at_head, at_end;

    void on_connected() override { FAIL() << "a pipelined request does not wait for its connection"; }
    void on_response_head(http::ResponseHead& head) override {
        heard += std::to_string(head.status) + ";";
        if (at_head) at_head();
    }
    void on_response_body(std::span<const std::string_view> slices) override {
        for (const std::string_view s : slices)
            body += s;
    }
    void on_response_end(std::span<const http::Field>) override {
        heard += "end;";
        if (at_end) at_end();
    }
    void on_failed(const http::ClientFailure& f) override {
        failure = f;
        if (f.returned) {
            heard += "returned;";
        } else if (f.error == http::ClientError::kIncomplete) {
            heard += "incomplete;";
        } else if (f.error == http::ClientError::kProtocol) {
            heard += "protocol;";
        } else if (f.error == http::ClientError::kReadTimeout) {
            heard += "timeout;";
        } else {
            heard += "failed;";
        }
    }
    bool over() const { return heard.ends_with("end;") || heard.ends_with("returned;") || failed(); }
    bool failed() const {
        return heard.ends_with("incomplete;") || heard.ends_with("protocol;") ||
               heard.ends_with("timeout;") || heard.ends_with("failed;");
    }
};

class PipelineDriverTest : public testing::Test, protected PipelineOwner {
  protected:
    PipelineDriverTest() : listening_(http::test::listen_on_loopback()) {}
    ~PipelineDriverTest() override {
        close_driver();
        ::close(listening_);
    }

    void open_unproven(http::PipelinedConnection::Timeouts timeouts = {}) {
        create();
        run_.in_event([&] { driver_->open(uv::local_address(listening_), timeouts); });
        accept();
    }

    // Opens a connection, and lets it pass the initial pipelining test (the "proof" in pipeline.h).
    void open(http::PipelinedConnection::Timeouts timeouts = {}) {
        open_unproven(timeouts);
        run_.in_event([&] {
            send_request("first");
            send_request("second");
        });
        ASSERT_TRUE(run_.until([&] { return server_->got("/second "); }));
        server_->send(response("first") + response("second"));
        ASSERT_TRUE(run_.until([&] { return all_over(); }));
        requests_.clear();
    }
    std::uint64_t responses_after_proof() const { return driver_->pipeline().completed() - 2; }

    // Fires the timers that are due within `time`.
    void pass(Duration time) {
        run_.in_event([&] { run_.loop().timers().advance(run_.loop().now() + time); });
    }

    void create() {
        close_driver();
        gone_ = false;
        end_.reset();
        driver_ = new PipelineDriver(run_.loop(), *this, limits_, scratch_, 64, ResponseOrder::kTrusted);
    }
    void accept() {
        ASSERT_TRUE(run_.until([&] { return driver_->connected(); }));
        server_ = std::make_unique<Peer>(run_.loop(), ::accept4(listening_, nullptr, nullptr, SOCK_CLOEXEC));
    }
    void close_driver() {
        if (driver_ != nullptr && !gone_) run_.in_event([&] { driver_->cancel(); });
        EXPECT_TRUE(run_.until([&] { return driver_ == nullptr; }));
        server_.reset();
        requests_.clear();
    }

    // Sends a GET for "/NAME", whose request id is NAME. Call this inside an event.
    TestRequest& send_request(const std::string& name) {
        requests_.push_back(std::make_unique<TestRequest>());
        TestRequest& request = *requests_.back();
        request.name = name;
        EXPECT_EQ(driver_->refusal(), Pipeline::Refusal::kNone);
        request.stream = &driver_->join(request, tag_of(name));
        driver_->outgoing() += "GET /" + name + " HTTP/1.1\r\nHost: a\r\n\r\n";
        driver_->request_written();
        return request;
    }
    void send_requests(int count) {
        run_.in_event([&] {
            for (int i = 0; i < count; ++i)
                send_request("r" + std::to_string(i));
        });
        EXPECT_TRUE(run_.until([&] { return server_->got("/r" + std::to_string(count - 1) + " "); }));
    }
    static std::string response(const std::string& name, const std::string& fields = "") {
        return "HTTP/1.1 200 OK\r\n" + fields + "Content-Length: " + std::to_string(name.size()) +
               "\r\n\r\n" + name;
    }
    TestRequest& request(std::size_t i) { return *requests_[i]; }
    bool all_over() const {
        return std::all_of(requests_.begin(), requests_.end(), [](const auto& r) { return r->over(); });
    }

    // Checks that each request has exactly one outcome, and did not get another request's response.
    void expect_nothing_astray() const {
        for (const auto& r : requests_) {
            if (r->heard.find("end;") != std::string::npos) {
                EXPECT_EQ(r->body, r->name);
            }
            if (r->heard == "returned;") {
                EXPECT_EQ(r->body, "");
            }
            EXPECT_EQ(r->name.compare(0, r->body.size(), r->body), 0) << r->name << " got " << r->body;
        }
    }

    void on_pipeline_progress(PipelineDriver&) override {}
    void on_pipeline_stalled(PipelineDriver&) override { ++stalls_; }
    void on_pipeline_gone(PipelineDriver& driver) override {
        EXPECT_FALSE(gone_) << "told once";
        gone_ = true;
        end_ = driver.pipeline().ended();
        unfinished_ = driver.pipeline().unfinished();
    }
    void on_pipeline_closed(PipelineDriver& driver) override {
        delete &driver;
        driver_ = nullptr;
    }

    LoopRun run_;
    http::ParserLimits limits_;
    http::ParserScratch scratch_;
    int listening_;
    std::unique_ptr<Peer> server_;
    PipelineDriver* driver_ = nullptr;
    std::vector<std::unique_ptr<TestRequest>> requests_;
    bool gone_ = false;
    std::optional<PipelineEnd> end_;
    std::uint64_t unfinished_ = 0;
    int stalls_ = 0;
};

}  // namespace outrider::proxy::test
