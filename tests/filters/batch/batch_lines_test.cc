#include "filters/batch/batch_lines.h"

#include <string>
#include <string_view>
#include <utility>

#include <gtest/gtest.h>

namespace outrider::filters::batch_lines_test {
namespace {

using namespace std::string_view_literals;
using Row = std::pair<std::string_view, std::size_t>;

TEST(JoinableLines, BodyThatCouldCorruptItsNeighborIsSentAlone) {
    const Row rows[] = {
        {"a", 1},
        {"a\r\nb\r\n\r\n", 2},
        {R"({"a":"b\"c\\"})", 1},
        {"1,\"two\nlines\"\n", 2},
        {"1\tback\\\\\n", 1},
        {"caf\xe9", 1},
        {"1\tMozilla (X11; Linux)", 1},
        {"(1,'a');\n", 0},
        {"(1,'a') ; -- done", 0},
        {"(1,'a'),; \n", 0},
        {"", 0},
        {" \r\n\n", 0},
        {"1,\"open\n", 0},
        {"1\tback\\", 0},
        {"1\tback\\\n", 0},
        {"1\tback\\\r\n", 0},
        {"\xef\xbb\xbf{}", 0},
        {"\x1f\x8b\x08", 0},
        {"a\0b"sv, 0},
    };
    for (const auto& [body, lines] : rows)
        EXPECT_EQ(joinable_lines(body), lines) << body;
}

TEST(JoinableLines, BodyThatAnyReaderFindsUnfinishedIsSentAlone) {
    for (const std::string_view body :
         {"1,'open\n", "1,it's,'open", "1,5\" wide,\"open", "1; \"a\"\"\"\"\";\"", R"(1,"a\"")", R"(1,'a\'')",
          "1,a\"\n\"open", R"({"id":1,"more":)", R"({"a":"}")", "[1,[2]", "(1,'a'),(2,", "(1,')'", "(1) /* a",
          "(1) /*/", "{}]"})
        EXPECT_EQ(joinable_lines(body), 0u) << body;
    for (const std::string_view body :
         {R"x({"a":"it's 5\" (or {so","b":""})x", R"([1,"a, 'b'"])", R"(1,"say ""hi""",'a''b')",
          "(1,'a(') /* it's */", R"(load{path="/*"} 1)"})
        EXPECT_EQ(joinable_lines(body), 1u) << body;
}

// The body is scanned in blocks, so each case is tried at every position in a block.
TEST(JoinableLines, TheLengthOfEarlierLinesDoesNotMatter) {
    const Row rows[] = {
        {R"({"a":"b\"c\\","d":"it's ("})", 2},
        {R"((1,'a"b"'),(2,"c'd") /* ' ( */ (3,'\'a'))", 2},
        {"(1),(2) a;b \t\r\n \n;c", 3},
        {"(1) \n ; a", 0},
        {"a\\\\\\", 0},
        {R"(a\\")", 0},
        {"(1,'a') /* a */ ]", 0},
        {"(1,'a') /* a */ \"b\" 'c", 0},
        {"a\x01", 0},
    };
    for (std::size_t length = 1; length < 140; ++length) {
        for (const auto& [body, lines] : rows)
            ASSERT_EQ(joinable_lines(std::string(length, 'x') + "\n" + std::string(body)), lines) << body;
        const std::string series(length, 'm');
        ASSERT_EQ(joinable_points(series + R"(,t=a\ b s="c \" d",v=1 1700000000000000001)", "").count, 1U);
        ASSERT_EQ(joinable_points(series + R"( s\="a" 1700000000000000001)", "").count, 0U);
        ASSERT_EQ(joinable_points("m v=1 " + std::string(length, '1') + "x1", "").count, 0U);
    }
}

TEST(JoinableLines, AStatementIsSentAlone) {
    for (const std::string_view body :
         {"INSERT INTO t FORMAT TSV\n1\n", "\n insert\ninto t VALUES (1)", "INSERT/**/INTO t VALUES (1)",
          "-- a\nINSERT INTO t VALUES (1)", "/* a */ INSERT INTO t VALUES (1)",
          "# a\nINSERT INTO t VALUES (1)", "DROP TABLE t"})
        EXPECT_EQ(joinable_lines(body), 0u) << body;
    for (const std::string_view body :
         {"inserts_total 1\nup 1", "# TYPE up gauge\nup 1", "insert,1\ndelete,2"})
        EXPECT_EQ(joinable_lines(body), 2u) << body;
}

TEST(JoinablePoints, ApostrophesBracketsAndKeywordsMeanNothing) {
    for (const std::string_view body : {"m,t=it's v=1 1", "m,t=( v=1 1", "insert v=1 1", "m,t=/* v=1 1"})
        EXPECT_EQ(joinable_points(body, "").count, 1u) << body;
}

TEST(JoinablePoints, EveryPointNeedsATimestamp) {
    const Row rows[] = {
        {"m v=1 1", 1},
        {"m,t=a v=1,w=2i -1\nm v=2 2\n", 2},
        {"  m   v=1   1  \n\n", 1},
        {"# a comment\nm v=1 1", 1},
        {R"(m\ n,t=a\ b k\ l=1 1)", 1},
        {R"(m s="a 5 \" b=\\",t="" 1)", 1},
        {"m v=oops 1", 1},  // the server validates values
        {"m v=1", 0},
        {"m v=1 ", 0},
        {"m v=1 -", 0},
        {"m v=1 1 1", 0},
        {"m v=1 1.5", 0},
        {"m v=1 1\nm v=2\n", 0},
        {R"(m s="a 5")", 0},
        {R"(m s="a\" 5")", 0},
        {R"(m,t=a\ b v=1)", 0},
        {R"(m\ n 5)", 0},
        {"# only a comment 1", 0},
        {"m v=1 1\r\n", 0},  // InfluxDB refuses it
    };
    for (const auto& [body, points] : rows)
        EXPECT_EQ(joinable_points(body, "").count, points) << body;
}

TEST(JoinablePoints, OnlyPointsWithoutATimestampGetOne) {
    EXPECT_EQ(joinable_points("m v=1 \n# c\nm v=2 2\nm\\ 5 s=\"a 5\"", "7").text,
              "m v=1 7 \n# c\nm v=2 2\nm\\ 5 s=\"a 5\" 7");
    for (const char* body : {"m", "m 5", "m v=1\r\n", "m v=1\\\nm v=2", "m s=\"a\nm s=\"b"})
        EXPECT_EQ(joinable_points(body, "7").count, 0u) << body;
}

TEST(JoinablePoints, ATimestampNeedsAPrecisionThatTellsRequestsApart) {
    for (const char* target : {"/write", "/write?precision=", "/write?db=a&precision=n", "/w?precision=ns"})
        EXPECT_EQ(influx_timestamp(target, 5001), "5001") << target;
    for (const char* target : {"/write?precision=u", "/api/v2/write?precision=us"})
        EXPECT_EQ(influx_timestamp(target, 5001), "5") << target;
    for (const char* target :
         {"/write?precision=ms", "/write?%70recision=s", "/write?precision=us", "/w?precision=n&precision=s"})
        EXPECT_EQ(influx_timestamp(target, 5001), "") << target;
}

TEST(JoinablePoints, AQuoteThatCouldSwallowTheNextLineGoesAlone) {
    for (const std::string_view body :
         {"m s=\"open 6", "m s=x\" 8", "m s=\"a 1\nm s=b\" 2", " m,t=\"a,u=\"b v=1 1",
          "# a=\"b\nm s=\"c\",t=\" 1", "# a\\\nm v=1 1", "m v=1 1\\"}) {
        EXPECT_EQ(joinable_points(body, "7").count, 0u) << body;
    }
}

}  // namespace
}  // namespace outrider::filters::batch_lines_test
