#include "base/byte_scan.h"

#include <algorithm>
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "base/random.h"

namespace outrider::byte_scan_test {
namespace {

// Returns up to 300 bytes. A text uses only a few of the kinds, so that long runs occur.
std::string random_text(Random& random) {
    constexpr std::string_view kKinds = "\"\\[a\xff";
    std::string kinds;
    for (int i = 0; i < 6; ++i)
        kinds += kKinds[random.below(kKinds.size())];
    std::string text(random.below(300), ' ');
    for (char& c : text)
        c = kinds[random.below(kinds.size())];
    return text;
}

constexpr auto kIsBracketOrHigh = [](auto c) { return c == '[' || c > 0x7f; };

TEST(ByteScan, FindsAByteAtEveryOffset) {
    for (std::size_t size = 0; size < 50; ++size) {
        EXPECT_FALSE(has_byte(std::string(size, 'a'), kIsBracketOrHigh));
        for (std::size_t at = 0; at < size; ++at) {
            std::string text(size, 'a');
            text[at] = '\xff';
            EXPECT_EQ(find_byte(text, kIsBracketOrHigh), at);
            EXPECT_EQ(find_byte(text, kIsBracketOrHigh, at), at);
            EXPECT_EQ(find_byte(text, kIsBracketOrHigh, at + 1), size);
        }
        EXPECT_EQ(find_byte(std::string(size, '['), kIsBracketOrHigh, size + 1), size);
    }
}

TEST(ByteScan, CountsMoreMatchesThanAByteHolds) {
    for (const std::size_t size : {0U, 15U, 16U, 4079U, 4080U, 4096U, 10'001U})
        EXPECT_EQ(count_bytes("a" + std::string(size, '[') + "a", kIsBracketOrHigh), size);
}

TEST(ByteScan, StringsAndEscapesContinueAcrossBlocks) {
    Random random(1);
    for (int round = 0; round < 2000; ++round) {
        const std::string text = random_text(random);
        std::vector<std::size_t> expected;
        bool quoted = false;
        for (std::size_t at = 0; at < text.size(); at += text[at] == '\\' ? 2U : 1U) {
            if (text[at] == '"') quoted = !quoted;
            if (!quoted && (text[at] == '[' || text[at] == '\xff')) expected.push_back(at);
        }

        std::vector<std::size_t> visited;
        const UnquotedScan scan = scan_unquoted(text, '"', kIsBracketOrHigh, [&](std::size_t at) {
            visited.push_back(at);
            return true;
        });
        ASSERT_EQ(visited, expected) << text;
        ASSERT_EQ(scan.stop, text.size());
        ASSERT_EQ(scan.ends_in_string, quoted) << text;
        if (expected.empty()) continue;

        const std::size_t stop = expected[random.below(expected.size())];
        const auto is_before_stop = [&](std::size_t at) { return at != stop; };
        ASSERT_EQ(scan_unquoted(text, '"', kIsBracketOrHigh, is_before_stop).stop, stop);
    }
}

}  // namespace
}  // namespace outrider::byte_scan_test
