#include "base/utf8.h"

#include <gtest/gtest.h>

namespace outrider {
namespace {

// These characters have one, two, three and four bytes.
constexpr std::string_view kFourWidths = "a\u00e4\u20ac\U0001f600";

TEST(Utf8Text, LengthCountsCodePoints) {
    EXPECT_EQ(utf8_length(""), 0U);
    EXPECT_EQ(utf8_length(kFourWidths), 4U);
}

TEST(Utf8Text, ACutInsideACharacterDropsIt) {
    std::size_t bytes_max = 0;
    for (const std::size_t kept : {0, 1, 1, 3, 3, 3, 6, 6, 6, 6, 10, 10})
        EXPECT_EQ(utf8_cut_to_bytes(kFourWidths, bytes_max++), kFourWidths.substr(0, kept));
    EXPECT_EQ(utf8_cut_to_bytes("\x80\x80\x80", 2), "");
}

TEST(Utf8Text, ACutToALengthKeepsWholeCharacters) {
    std::size_t length_max = 0;
    for (const std::size_t kept : {0, 1, 3, 6, 10, 10})
        EXPECT_EQ(utf8_cut_to_length(kFourWidths, length_max++), kFourWidths.substr(0, kept));
}

}  // namespace
}  // namespace outrider
