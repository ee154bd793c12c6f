#include "base/hex.h"

#include <array>

#include <gtest/gtest.h>

#include "base/bytes.h"

namespace outrider {
namespace {

TEST(ToHex, WritesTwoLowerCaseDigitsForEachByte) {
    EXPECT_EQ(to_hex(std::array<unsigned char, 4>{0x00, 0x0a, 0x80, 0xff}), "000a80ff");
    EXPECT_EQ(to_hex(std::string("\x00\x0a\x80\xff", 4)), "000a80ff");
    EXPECT_EQ(to_hex(std::string_view()), "");
}

TEST(PercentEncoded, KeepsOnlyLettersDigitsAndTheSafeCharacters) {
    EXPECT_EQ(percent_encoded("aZ09-._~ +/%\xc3\xa4"), "aZ09-._~%20%2B%2F%25%C3%A4");
    EXPECT_EQ(percent_encoded("..-_~", "-_"), "%2E%2E-_%7E");
    EXPECT_EQ(percent_encoded(std::string(1, '\0')), "%00");
}

TEST(PercentEncoded, EveryByteReadsBack) {
    std::string all;
    for (int byte = 0; byte < 256; ++byte)
        all += static_cast<char>(byte);
    EXPECT_EQ(percent_decoded(percent_encoded(all)), all);
}

}  // namespace
}  // namespace outrider
