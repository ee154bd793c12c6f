// Tests which requests are traced, and what the upstream is told about that.
// integration/proxy/http1/test_framing_roundtrip.py tests the other contents of traceparent.
#include <gtest/gtest.h>

#include "tests/filters/filter_fixture.h"

namespace outrider::filters::request_id_test {
namespace {

const std::string kTrace = "0af7651916cd43dd8448eb211c80319c";
const std::string kCaller = "b7ad6b7169203331";

std::string text(const SpanId& id) {
    return {id.begin(), id.end()};
}

class Traces : public testing::Test {
  protected:
    Traces() {
        one_.listener.trust_forwarded = true;
        one_.tracing.emplace();
    }
    // Returns the traceparent that goes upstream.
    std::string ask(const std::string& flags) {
        std::string head = "GET / HTTP/1.1\r\nHost: h\r\n";
        if (!flags.empty()) head += "traceparent: 00-" + kTrace + "-" + kCaller + "-" + flags + "\r\n";
        one_.ask(*filter_, head);
        for (const http::Field& f : one_.context.edits.added.all()) {
            if (f.name == "traceparent") return std::string(f.value);
        }
        return std::string(one_.context.request->value_of("traceparent"));
    }
    const TraceIds* trace() const { return one_.context.trace; }
    test::OneRequest one_;

  private:
    std::unique_ptr<const Filter> filter_ = make_request_id();
};

TEST_F(Traces, ATrustedCallerDecidesSampling) {
    one_.tracing->sample = 0;
    for (const char* flags : {"01", "03", "0b"}) {
        const std::string sent = ask(flags);
        ASSERT_NE(trace(), nullptr) << flags;
        EXPECT_EQ(trace()->trace(), kTrace);
        EXPECT_EQ(text(trace()->caller), kCaller);
        EXPECT_EQ(sent, "00-" + kTrace + "-" + text(trace()->request) + "-" + flags);
    }
    one_.tracing->sample = 1;
    for (const std::string flags : {"00", "02", "0a"}) {
        EXPECT_EQ(ask(flags), "00-" + kTrace + "-" + kCaller + "-" + flags);
        EXPECT_EQ(trace(), nullptr) << flags;
    }
}

TEST_F(Traces, ANewTraceDropsTheReceivedTraceHeaders) {
    one_.ask(*make_request_id(), "GET / HTTP/1.1\r\nHost: h\r\ntraceparent: invalid\r\ntracestate: a=b");
    EXPECT_EQ(one_.context.request->find(http::FieldId::kTraceparent), nullptr);
    EXPECT_EQ(one_.context.request->find(http::FieldId::kTracestate), nullptr);
}

TEST_F(Traces, ANewTraceIsSampledByItsId) {
    one_.tracing->sample = 0.25;
    int traced = 0;
    for (int i = 0; i < 4000; ++i) {
        const std::string sent = ask("");
        // The decision compares the last 56 bits of the trace ID with 75% of their range.
        const bool drawn = std::stoull(sent.substr(21, 14), nullptr, 16) >= std::uint64_t{3} << 54;
        EXPECT_EQ(trace() != nullptr, drawn);
        EXPECT_EQ(sent.substr(53), drawn ? "01" : "00");
        if (drawn) {
            EXPECT_EQ(text(trace()->caller), "0000000000000000");
        }
        traced += drawn;
    }
    EXPECT_NEAR(traced, 1000, 150);
    one_.tracing->sample = 1;
    EXPECT_EQ(ask("").substr(53), "01");
    one_.tracing->sample = 0;
    EXPECT_EQ(ask("").substr(53), "00");
}

TEST_F(Traces, AnUntrustedCallerKeepsItsTraceButDoesNotDecide) {
    one_.listener.trust_forwarded = false;
    one_.tracing->sample = 0.25;
    for (const std::string flags : {"00", "01"}) {
        int traced = 0;
        for (int i = 0; i < 1000; ++i) {
            const std::string sent = ask(flags);
            const std::string parent = trace() != nullptr ? text(trace()->request) : kCaller;
            ASSERT_EQ(sent, "00-" + kTrace + "-" + parent + "-" + flags);
            traced += trace() != nullptr;
        }
        EXPECT_NEAR(traced, 250, 60);
    }
}

TEST_F(Traces, AMalformedTraceparentIsReplaced) {
    one_.tracing->sample = 1;
    for (const std::string flags : {"0", "0g", "01-more"})
        EXPECT_NE(ask(flags).substr(3, 32), kTrace) << flags;
}

TEST_F(Traces, WithoutACollectorNothingChanges) {
    one_.tracing.reset();
    EXPECT_EQ(ask(""), "");
    EXPECT_EQ(ask("01"), "00-" + kTrace + "-" + kCaller + "-01");
    EXPECT_EQ(trace(), nullptr);
}

TEST_F(Traces, AnAttemptIsTheParentOfWhatTheUpstreamDoes) {
    ask("01");
    Random random(2);
    const SpanId attempt = new_span_id(random);
    one_.context.trace->set_parent(attempt);
    EXPECT_EQ(one_.context.edits.added.all().back().value, "00-" + kTrace + "-" + text(attempt) + "-01");
}

}  // namespace
}  // namespace outrider::filters::request_id_test
