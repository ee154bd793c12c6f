#include "proxy/layers/stored_response.h"

#include <gtest/gtest.h>

namespace outrider::proxy::stored_response_test {
namespace {

class HeadSink final : public ResponseSink {
  public:
    std::string head_text;

  private:
    void on_informational(http::ResponseHead&) override {}
    void on_head(http::ResponseHead& head) override { head_text = http::serialize_head(head); }
    void on_body(std::span<const std::string_view>, SliceLifetime) override {}
    void on_end(std::span<const http::Field>) override {}
    void on_failed(const Failed&) override {}
    std::size_t response_limit() const override { return SIZE_MAX; }
};

class IdleSource final : public ResponseSource {
  public:
    IdleSource(uv::Loop& loop, ResponseSink& sink) : ResponseSource(loop, sink) {}

  private:
    void start() override {}
    void read_disable() override {}
    void read_enable() override {}
    void expire() override {}
    void cancel() override {}
};

// The client's connection writes the length of a body itself, so a stored length would be a second one.
TEST(StoredResponse, KeepsAStoredContentLengthOnlyWithoutABody) {
    uv::Loop loop;
    const std::string text = "OK\r\nContent-Length: 77\r\n";
    for (const bool bodiless : {true, false}) {
        http::StoredHead stored;
        ASSERT_TRUE(stored.parse(text, 200));
        HeadSink sink;
        IdleSource source(loop, sink);
        deliver_stored(source, stored, "paid", bodiless);
        EXPECT_EQ(sink.head_text, bodiless ? text : "OK\r\n");
    }
}

}  // namespace
}  // namespace outrider::proxy::stored_response_test
