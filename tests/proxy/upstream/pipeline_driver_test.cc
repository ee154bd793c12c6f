// Tests at the byte level how a pipelined connection handles each server behavior.
// pipeline_driver_property_test.cc combines the behaviors.
#include <random>

#include "tests/base/uv/free_port.h"
#include "tests/proxy/upstream/pipeline_driver_fixture.h"

namespace outrider::proxy::test::pipeline_driver_test {
namespace {

TEST_F(PipelineDriverTest, OneTurnsRequestsLeaveInOneWriteInTheirOrder) {
    open();
    const auto written = driver_->bytes_written();
    run_.in_event([&] {
        for (int i = 0; i < 10; ++i)
            send_request("r" + std::to_string(i));
        EXPECT_EQ(driver_->bytes_written(), written) << "they wait for the end of the turn";
    });
    ASSERT_TRUE(run_.until([&] { return server_->got("/r9 "); }));
    std::size_t at = 0;
    for (int i = 0; i < 10; ++i) {
        const std::size_t found = server_->received().find("GET /r" + std::to_string(i) + " ");
        ASSERT_NE(found, std::string::npos);
        EXPECT_GE(found, at);
        at = found;
    }
    std::string all;
    for (int i = 0; i < 10; ++i)
        all += response("r" + std::to_string(i));
    server_->send(all);
    ASSERT_TRUE(run_.until([&] { return all_over(); }));
    expect_nothing_astray();
    EXPECT_EQ(driver_->pipeline().completed_pipelined(), 10u) << "nine, and one of the proof";
}

// Splits the responses at random positions. They include chunked and 1xx responses.
TEST_F(PipelineDriverTest, FragmentsNeverMoveAResponseToAnotherRequest) {
    std::mt19937 random(20261124);
    for (int round = 0; round < 60; ++round) {
        open();
        const int count = 1 + static_cast<int>(random() % 12);
        std::string wire;
        run_.in_event([&] {
            for (int i = 0; i < count; ++i) {
                const std::string name = "r" + std::to_string(i) + std::string(random() % 40, 'x');
                send_request(name);
                if (random() % 4 == 0) wire += "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
                if (random() % 2 == 0) {
                    wire += "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n" + name.substr(0, 1) +
                            "\r\n";
                    char size[8];
                    std::snprintf(size, sizeof size, "%zx", name.size() - 1);
                    wire += std::string(size) + "\r\n" + name.substr(1) + "\r\n0\r\nX-T: 1\r\n\r\n";
                } else {
                    wire += response(name);
                }
            }
        });
        ASSERT_TRUE(run_.until([&] { return server_->got("/r" + std::to_string(count - 1)); }));
        for (std::size_t at = 0; at < wire.size();) {
            const std::size_t size =
                std::min<std::size_t>(1 + random() % (round % 2 == 0 ? 5 : 200), wire.size() - at);
            server_->send(std::string_view(wire).substr(at, size));
            run_.settle(1);
            at += size;
        }
        ASSERT_TRUE(run_.until([&] { return all_over(); }));
        for (const auto& r : requests_)
            EXPECT_TRUE(r->heard.ends_with("200;end;")) << r->heard;
        expect_nothing_astray();
        EXPECT_FALSE(gone_);
    }
}

TEST_F(PipelineDriverTest, ResetKeepsCompletedResponsesAndReturnsRemainingRequests) {
    constexpr int kCount = 6;
    for (int k = 0; k <= kCount; ++k) {
        for (const bool partial : {false, true}) {
            if (partial && k == kCount) continue;
            open();
            send_requests(kCount);
            std::string all;
            for (int i = 0; i < k; ++i)
                all += response("r" + std::to_string(i));
            if (partial) all += "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nr";
            server_->send(all);
            ASSERT_TRUE(run_.until([&] {
                const auto done = static_cast<int>(responses_after_proof());
                return done == k && (!partial || request(static_cast<std::size_t>(k)).body == "r");
            }));
            server_->reset();
            ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
            for (int i = 0; i < kCount; ++i) {
                const std::string expected = i < k               ? "200;end;"
                                             : i == k && partial ? "200;incomplete;"
                                                                 : "returned;";
                EXPECT_EQ(request(static_cast<std::size_t>(i)).heard, expected) << "k=" << k << " i=" << i;
                if (expected == "returned;") {
                    EXPECT_TRUE(request(static_cast<std::size_t>(i)).failure.request_sent);
                }
            }
            expect_nothing_astray();
            EXPECT_EQ(end_, k == kCount ? PipelineEnd::kIdle : PipelineEnd::kBroke);
        }
    }
}

TEST_F(PipelineDriverTest, ClosingResponseReturnsQueuedRequestsAtOnce) {
    open();
    send_requests(3);
    server_->send("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n");
    ASSERT_TRUE(run_.until([&] { return request(1).over() && request(2).over(); }));
    EXPECT_EQ(request(0).heard, "200;");
    EXPECT_EQ(request(1).heard, "returned;");
    EXPECT_EQ(driver_->refusal(), Pipeline::Refusal::kEnded);
    server_->send("r0");
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(0).heard, "200;end;");
    expect_nothing_astray();
    EXPECT_EQ(end_, PipelineEnd::kClosed);
}

TEST_F(PipelineDriverTest, CloseDelimitedBodyIsCompleteAndLast) {
    open();
    send_requests(2);
    server_->send("HTTP/1.1 200 OK\r\n\r\nr0");
    server_->half_close();
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "200;end;");
    EXPECT_EQ(request(1).heard, "returned;");
    expect_nothing_astray();
}

TEST_F(PipelineDriverTest, AnHttp10ResponseIsTheLast) {
    open();
    send_requests(2);
    server_->send("HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nr0");
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "200;end;");
    EXPECT_EQ(end_, PipelineEnd::kHttp10);
}

TEST_F(PipelineDriverTest, UnsolicitedBytesCloseTheConnectionAndAreDiscarded) {
    open();
    server_->send(response("stray"));
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(end_, PipelineEnd::kUnsolicited);
    EXPECT_EQ(unfinished_, 0u) << "no confusion: no request was waiting";

    open();
    send_requests(1);
    server_->send(response("r0") + response("stray"));
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(0).heard, "200;end;");
    expect_nothing_astray();
}

// The request is sent at the end of the loop iteration, so bytes that were read earlier cannot be its
// response.
TEST_F(PipelineDriverTest, BytesReadInTheSameTurnAsTheRequestAreNotItsResponse) {
    open();
    send_requests(1);
    request(0).at_end = [&] { send_request("r1"); };
    server_->send(response("r0") + response("stray"));
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "200;end;");
    EXPECT_EQ(request(1).heard, "returned;");
    EXPECT_FALSE(request(1).failure.request_sent);
    EXPECT_EQ(end_, PipelineEnd::kUnsolicited);
}

TEST_F(PipelineDriverTest, AMalformedFirstResponseFailsItsRequest) {
    open_unproven();
    send_requests(2);
    server_->send("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n");
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "protocol;");
    EXPECT_EQ(request(1).heard, "returned;");
}

TEST_F(PipelineDriverTest, ExcessBytesAfterAResponseFailNoLaterRequest) {
    open();
    send_requests(3);
    server_->send(response("r0") + "excess" + response("r1"));
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "200;end;");
    EXPECT_EQ(request(1).heard, "returned;");
    EXPECT_EQ(request(2).heard, "returned;");
}

TEST_F(PipelineDriverTest, AMalformedBodyFailsItsOwnRequest) {
    open();
    send_requests(2);
    server_->send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nno size\r\n");
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "200;protocol;");
    EXPECT_EQ(request(1).heard, "returned;");
}

TEST_F(PipelineDriverTest, ProtocolSwitchFailsTheFirstRequest) {
    open();
    send_requests(2);
    server_->send("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: Upgrade\r\n\r\n");
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "protocol;");
    EXPECT_EQ(request(1).heard, "returned;");
}

TEST_F(PipelineDriverTest, TheResponseToAnAbandonedRequestIsDiscarded) {
    open();
    send_requests(3);
    run_.in_event([&] { request(1).stream->abandon(); });
    server_->send(response("r0") + response("r1") + response("r2"));
    ASSERT_TRUE(run_.until([&] { return request(2).over(); }));
    EXPECT_EQ(request(1).heard, "");
    EXPECT_EQ(request(2).heard, "200;end;");
    expect_nothing_astray();
    EXPECT_FALSE(gone_);
}

TEST_F(PipelineDriverTest, ARequestAbandonedBeforeTheWriteKeepsItsPosition) {
    open();
    run_.in_event([&] {
        send_request("r0");
        send_request("r1").stream->abandon();
        send_request("r2");
    });
    ASSERT_TRUE(run_.until([&] { return server_->got("/r2 "); }));
    EXPECT_TRUE(server_->got("/r1 "));
    server_->send(response("r0") + response("r1") + response("r2"));
    ASSERT_TRUE(run_.until([&] { return request(2).over(); }));
    EXPECT_EQ(request(1).heard, "");
    expect_nothing_astray();
}

TEST_F(PipelineDriverTest, SilentUpstreamTimesOutTheFirstRequestAndFreesTheOthers) {
    open({.read = 1h});
    send_requests(3);
    pass(61min);
    ASSERT_TRUE(run_.until([&] { return gone_ && all_over(); }));
    EXPECT_EQ(request(0).heard, "timeout;");
    EXPECT_EQ(request(1).heard, "returned;");
    EXPECT_EQ(request(2).heard, "returned;");
}

TEST_F(PipelineDriverTest, TheIdleTimeoutSparesARequestOfTheSameTurn) {
    open({.read = 1h, .idle = 60s});
    run_.in_event([&] {
        send_request("r0");
        run_.loop().timers().advance(run_.loop().now() + 61s);
    });
    ASSERT_FALSE(gone_);
    ASSERT_TRUE(run_.until([&] { return server_->got("/r0 "); }));
    server_->send(response("r0"));
    ASSERT_TRUE(run_.until([&] { return all_over(); }));
    EXPECT_EQ(request(0).heard, "200;end;");
}

TEST_F(PipelineDriverTest, IdleConnectionIsClosedInTime) {
    open({.read = 2h, .idle = 1h});
    send_requests(1);
    server_->send(response("r0"));
    ASSERT_TRUE(run_.until([&] { return all_over(); }));
    pass(61min);
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(0).heard, "200;end;");
    EXPECT_EQ(end_, PipelineEnd::kCanceled);
}

TEST_F(PipelineDriverTest, SlowClientIsBoundedAndLaterRequestsGoElsewhere) {
    open({.read = 2h, .stall = 1h});
    send_requests(3);
    request(0).at_head = [&] { request(0).stream->read_disable_response(); };
    constexpr std::size_t kSize = 4 * 1024 * 1024;
    server_->send("HTTP/1.1 200 OK\r\nContent-Length: " + std::to_string(kSize) + "\r\n\r\n" +
                  std::string(kSize, 'b') + response("r1"));
    ASSERT_TRUE(run_.until([&] { return driver_->congested(); }));
    pass(61min);
    EXPECT_EQ(request(2).heard, "returned;");
    EXPECT_EQ(request(1).heard, "returned;");
    EXPECT_EQ(request(0).heard, "200;");
    EXPECT_LE(request(0).body.size(), http::PipelinedConnection::kHeldMax + 2 * uv::TcpStream::kLargeRead);
    run_.in_event([&] { request(0).stream->read_enable_response(); });
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(0).heard, "200;end;") << "the slow one gets all of it";
    EXPECT_EQ(request(0).body.size(), kSize);
    EXPECT_EQ(end_, PipelineEnd::kCanceled);
    EXPECT_EQ(stalls_, 1);
}

TEST_F(PipelineDriverTest, EndlessAbandonedResponseClosesTheConnection) {
    open({.read = 10s});
    send_requests(2);
    run_.in_event([&] { request(0).stream->abandon(); });
    server_->send("HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n" +
                  std::string(2 * http::PipelinedConnection::kDroppedMax, 'b'));
    ASSERT_TRUE(run_.until([&] { return gone_ && request(1).over(); }));
    EXPECT_EQ(request(1).heard, "returned;");
}

TEST_F(PipelineDriverTest, RetiredConnectionEndsWithItsLastResponse) {
    open();
    send_requests(2);
    run_.in_event([&] { driver_->retire(); });
    EXPECT_EQ(driver_->refusal(), Pipeline::Refusal::kEnded);
    server_->send(response("r0") + response("r1"));
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(1).heard, "200;end;");

    open();
    send_requests(1);
    run_.in_event([&] {
        driver_->retire();
        request(0).stream->abandon();
    });
    EXPECT_TRUE(gone_) << "no request is waiting";
}

TEST_F(PipelineDriverTest, ARequestSentFromAnEndCallbackQueuesLast) {
    open();
    send_requests(2);
    request(0).at_end = [&] { send_request("r9"); };
    server_->send(response("r0") + response("r1"));
    ASSERT_TRUE(run_.until([&] { return server_->got("/r9 "); }));
    server_->send(response("r9"));
    ASSERT_TRUE(run_.until([&] { return all_over(); }));
    expect_nothing_astray();
    EXPECT_EQ(request(2).heard, "200;end;");
}

TEST_F(PipelineDriverTest, ConnectFailureGivesEachRequestTheError) {
    create();
    run_.in_event([&] {
        driver_->open(uv::free_address(), {});
        send_request("r0");
        send_request("r1");
    });
    ASSERT_TRUE(run_.until([&] { return driver_ == nullptr; }));
    EXPECT_TRUE(gone_);
    for (const auto& r : requests_) {
        EXPECT_EQ(r->heard, "failed;");
        EXPECT_EQ(r->failure.error, http::ClientError::kConnectRefused);
        EXPECT_FALSE(r->failure.request_sent);
    }
}

TEST_F(PipelineDriverTest, RequestsWaitForTheConnectionAndForItsProof) {
    create();
    run_.in_event([&] {
        driver_->open(uv::local_address(listening_), {});
        for (const char* name : {"r0", "r1", "r2"})
            send_request(name);
    });
    accept();
    ASSERT_TRUE(run_.until([&] { return server_->got("/r1 "); }));
    server_->send(response("r0"));
    ASSERT_TRUE(run_.until([&] { return request(0).over(); }));
    run_.settle(3);
    EXPECT_FALSE(server_->got("/r2 "));
    server_->send(response("r1"));
    ASSERT_TRUE(run_.until([&] { return server_->got("/r2 "); }));
    server_->send(response("r2"));
    ASSERT_TRUE(run_.until([&] { return all_over(); }));
    EXPECT_EQ(request(2).heard, "200;end;");
    expect_nothing_astray();
}

TEST_F(PipelineDriverTest, StalledResponseKeepsTheConnectionAndReturnsLaterRequests) {
    open({.stall = 1h});
    send_requests(3);
    pass(61min);
    ASSERT_TRUE(run_.until([&] { return request(1).over() && request(2).over(); }));
    EXPECT_EQ(request(0).heard, "");
    EXPECT_EQ(driver_->refusal(), Pipeline::Refusal::kEnded);
    server_->send(response("r0") + response("r1"));
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(0).heard, "200;end;");
    EXPECT_EQ(request(1).heard, "returned;");
    EXPECT_EQ(stalls_, 1);
    expect_nothing_astray();
}

TEST_F(PipelineDriverTest, StalledResponseWithoutAClientClosesTheConnection) {
    open({.stall = 1h});
    run_.in_event([&] {
        send_request("r0").stream->abandon();
        send_request("r1");
    });
    ASSERT_TRUE(run_.until([&] { return server_->got("/r1 "); }));
    pass(61min);
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(1).heard, "returned;");
}

TEST_F(PipelineDriverTest, GarbageOrSilenceInTheProofReturnsTheSecondRequest) {
    for (const std::string instead : {"<html>Bad request</html>", ""}) {
        open_unproven({.read = 1h});
        send_requests(2);
        server_->send(response("r0") + instead);
        ASSERT_TRUE(run_.until([&] { return request(0).over(); }));
        if (instead.empty()) pass(61min);
        ASSERT_TRUE(run_.until([&] { return gone_; }));
        EXPECT_EQ(request(1).heard, "returned;");
        EXPECT_EQ(end_, PipelineEnd::kProofFailed);
    }
}

TEST_F(PipelineDriverTest, NoByteOfAResponseWithALaterRequestsIdIsDelivered) {
    open();
    send_requests(3);
    server_->send(response("r0", "X-Request-Id: r0\r\n") + response("r2", "x-request-id: r2\r\n"));
    ASSERT_TRUE(run_.until([&] { return gone_; }));
    EXPECT_EQ(request(0).heard, "200;end;");
    EXPECT_EQ(request(1).heard, "returned;");
    EXPECT_EQ(request(2).heard, "returned;");
    EXPECT_EQ(end_, PipelineEnd::kReordered);
}

// A call does this when its lease ends between getting a stream and writing to it.
TEST_F(PipelineDriverTest, ARequestAbandonedBeforeItIsWrittenTakesNoResponse) {
    open();
    TestRequest unwritten;
    run_.in_event([&] {
        driver_->join(unwritten, RequestTag::kNone).abandon();
        send_request("r0");
        send_request("r1");
    });
    ASSERT_TRUE(run_.until([&] { return server_->got("/r1 "); }));
    server_->send(response("r0") + response("r1"));
    ASSERT_TRUE(run_.until([&] { return all_over(); }));
    EXPECT_EQ(request(0).body, "r0");
    EXPECT_EQ(request(1).body, "r1");
}

}  // namespace
}  // namespace outrider::proxy::test::pipeline_driver_test
