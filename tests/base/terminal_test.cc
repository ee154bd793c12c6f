#include "base/terminal.h"

#include <gtest/gtest.h>

namespace outrider::terminal_test {
namespace {

TEST(Terminal, OnlyAMessageOfSeveralLinesKeepsItsLineBreaks) {
    testing::internal::CaptureStderr();
    print_escaped_line(stderr, "a\nb\x1b[2J");
    print_escaped_lines(stderr, "c\nd\x1b[2J");
    EXPECT_EQ(testing::internal::GetCapturedStderr(), "a\\x0ab\\x1b[2J\nc\nd\\x1b[2J\n");
}

TEST(Terminal, RedirectedDataIsExact) {
    testing::internal::CaptureStdout();
    const bool written = print_data("a\x1b\xff");
    EXPECT_EQ(testing::internal::GetCapturedStdout(), "a\x1b\xff");
    EXPECT_TRUE(written);
}

TEST(Terminal, AShellWordIsQuotedIfAShellWouldInterpretIt) {
    EXPECT_EQ(shell_word("registry.example/shop:1.2"), "registry.example/shop:1.2");
    EXPECT_EQ(shell_word(""), "''");
    EXPECT_EQ(shell_word("a b;$(c)"), "'a b;$(c)'");
    EXPECT_EQ(shell_word("it's"), "'it'\\''s'");
    EXPECT_EQ(shell_word("a\nb"), "'a\\x0ab'");
}

}  // namespace
}  // namespace outrider::terminal_test
