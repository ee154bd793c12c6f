#include "control/api/websocket.h"

#include <gtest/gtest.h>

#include "control/api/requests.h"

namespace outrider::api::websocket_test {
namespace {

// A client's frame: `first` as it stands in its first byte.
std::string masked(unsigned first, std::string payload) {
    const std::string mask = "\x11\x22\xf3\x44";
    std::string head = websocket_frame(WebSocketKind::kText, payload);
    head.resize(head.size() - payload.size());
    head[0] = static_cast<char>(first);
    head[1] = static_cast<char>(head[1] | 0x80);
    for (std::size_t i = 0; i < payload.size(); ++i)
        payload[i] = static_cast<char>(payload[i] ^ mask[i % 4]);
    return head + mask + payload;
}

std::string error_of(const std::string& bytes) {
    WebSocketReader reader;
    reader.add(bytes);
    const auto next = reader.next();
    return next.ok() ? "" : next.error().message;
}

TEST(WebSocket, AcceptsTheKeyOfTheRfcsExample) {
    EXPECT_EQ(websocket_accept("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
}

TEST(WebSocket, ManySmallFramesInOneReadAreReadOnceEach) {
    WebSocketReader reader;
    std::string bytes;
    for (int i = 0; i < 10'000; ++i)
        bytes += masked(0x81, "");
    bytes.resize(bytes.size() - 1);
    reader.add(bytes);
    int messages = 0;
    for (auto next = reader.next(); next.ok() && *next; next = reader.next())
        ++messages;
    EXPECT_EQ(messages, 9'999);
    EXPECT_EQ(reader.pending(), 5u);
    reader.add("\x44");
    ASSERT_TRUE(reader.next().ok());
    EXPECT_EQ(reader.pending(), 0u);
}

TEST(WebSocket, WritesTheThreeFormsOfALength) {
    EXPECT_EQ(websocket_frame(WebSocketKind::kText, "Hello"), "\x81\x05Hello");
    EXPECT_EQ(websocket_frame(WebSocketKind::kText, std::string(256, 'x')).substr(0, 4),
              std::string("\x81\x7e\x01\x00", 4));
    EXPECT_EQ(websocket_frame(WebSocketKind::kText, std::string(65536, 'x')).substr(0, 10),
              std::string("\x81\x7f\x00\x00\x00\x00\x00\x01\x00\x00", 10));
}

TEST(WebSocket, ReadsMessagesFromPiecesOfAnySizeAndJoinsFragments) {
    const std::string large(70'000, 'y');
    const std::string bytes = masked(0x81, "one") + masked(0x01, "tw") + masked(0x89, "ping") +
                              masked(0x80, "o") + masked(0x81, std::string(300, 'x')) + masked(0x82, large) +
                              masked(0x88, "");
    WebSocketReader reader;
    std::vector<std::pair<WebSocketKind, std::string>> read;
    for (const char byte : bytes) {
        reader.add({&byte, 1});
        const auto next = reader.next();
        ASSERT_TRUE(next.ok()) << next.error();
        if (*next) read.emplace_back((*next)->kind, (*next)->payload);
    }
    using Kind = WebSocketKind;
    const std::vector<std::pair<WebSocketKind, std::string>> expected{
        {Kind::kText, "one"},   {Kind::kPing, "ping"},
        {Kind::kText, "two"},   {Kind::kText, std::string(300, 'x')},
        {Kind::kBinary, large}, {Kind::kClose, ""}};
    EXPECT_EQ(read, expected);
    EXPECT_EQ(reader.pending(), 0U);
}

TEST(WebSocket, RefusesWhatTheRfcForbidsAndWhatIsTooLarge) {
    EXPECT_NE(error_of("\x81\x05Hello"), "") << "not masked";
    EXPECT_NE(error_of(masked(0xc1, "x")), "") << "a reserved bit";
    EXPECT_NE(error_of(masked(0x83, "x")), "") << "an unknown kind";
    EXPECT_NE(error_of(masked(0x80, "x")), "") << "the rest of no message";
    EXPECT_NE(error_of(masked(0x01, "x") + masked(0x81, "y")), "") << "a message within another";
    EXPECT_NE(error_of(masked(0x09, "x")), "") << "a control frame in fragments";
    EXPECT_NE(error_of(masked(0x89, std::string(126, 'x'))), "");
    EXPECT_NE(error_of(masked(0x81, std::string(kBodyBytesMax + 1, 'x')).substr(0, 20)), "");
    EXPECT_EQ(error_of(masked(0x81, "x")), "");
}

}  // namespace
}  // namespace outrider::api::websocket_test
