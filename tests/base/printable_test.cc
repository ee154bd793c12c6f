#include "base/printable.h"

#include <gtest/gtest.h>

namespace outrider {
namespace {

// U+202E, in pieces because linters refuse the character in a literal.
const std::string kOverride = std::string("\xe2\x80") + '\xae';

TEST(PrintableText, KeepsLettersOfAllScripts) {
    EXPECT_EQ(printable_text("a ü 語 😀"), "a ü 語 😀");
}

TEST(PrintableText, EscapesTerminalControlCharacters) {
    EXPECT_EQ(printable_text("\x1b[2J\r\n\x7f"), "\\x1b[2J\\x0d\\x0a\\x7f");
    EXPECT_EQ(printable_text("\xc2\x9b"), "\\xc2\\x9b");
    EXPECT_EQ(printable_text(kOverride), "\\xe2\\x80\\xae");
    EXPECT_EQ(printable_text(std::string("\xe2\x81") + '\xa6'), "\\xe2\\x81\\xa6");
}

TEST(PrintableText, EscapesInvalidUtf8) {
    EXPECT_EQ(printable_text("\xff\xc0\x9b\xe2\x80"), "\\xff\\xc0\\x9b\\xe2\\x80");
}

TEST(PrintableText, CutsBetweenCharacters) {
    EXPECT_EQ(printable_text("abc", 3), "abc");
    EXPECT_EQ(printable_text("abcd", 3), "abc...");
    EXPECT_EQ(printable_text("aüü", 5), "aüü");
    EXPECT_EQ(printable_text("aüü", 4), "aü...");
    EXPECT_EQ(printable_text("a\x1b", 4), "a...");
}

TEST(PrintableLines, KeepsLineEndsButNoLoneReturn) {
    EXPECT_EQ(printable_lines("a\tb\r\nc\rd\n\x1b"), "a\tb\r\nc\\x0dd\n\\x1b");
}

TEST(PrintableJson, KeepsTheMeaning) {
    EXPECT_EQ(printable_json("[\"ü\x7f\xc2\x9b" + kOverride + "\"]\n"), "[\"ü\\u007f\\u009b\\u202e\"]\n");
}

}  // namespace
}  // namespace outrider
