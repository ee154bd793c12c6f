#include "filters/head_edits.h"

#include <string>

#include <gtest/gtest.h>

#include "base/http1/parser.h"

namespace outrider::filters::test::head_edits_test {
namespace {

TEST(HeadEdits, ABranchChangesNeitherTheReceivedHeadNorAnotherBranch) {
    const http::ParserLimits limits;
    http::ParserScratch scratch;
    http::Http1Parser parser(http::Http1Parser::Side::kRequest, limits, scratch);
    const std::string text = "GET / HTTP/1.1\r\nHost: h\r\nA: 1\r\nKeep-Alive: 5\r\n\r\n";
    ASSERT_EQ(parser.step(text).kind, http::Step::Kind::kHead);

    HeadEdits edits;
    edits.begin(parser.request());
    const HeadEdits branch_point = edits;
    edits.head().find("A")->dropped = true;
    edits.added.add("B", "2");
    EXPECT_EQ(edits.head().find("A"), nullptr);
    EXPECT_EQ(parser.request().value_of("A"), "1");

    edits = branch_point;
    EXPECT_EQ(edits.head().value_of("A"), "1");
    EXPECT_TRUE(edits.added.all().empty());
    EXPECT_EQ(edits.head().find("Keep-Alive"), nullptr) << "a hop-by-hop field stays dropped";
}

}  // namespace
}  // namespace outrider::filters::test::head_edits_test
