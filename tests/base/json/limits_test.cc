#include "base/json/limits.h"

#include <gtest/gtest.h>

#include "base/json/document.h"
#include "tests/base/resource_cap.h"

namespace outrider::json::limits_test {
namespace {

TEST(JsonLimits, EachLimitIsExact) {
    const std::string_view text = R"( {"a": [1, [], {"b": null, "c": { }}], "d": "x"} )";
    EXPECT_TRUE(is_within({.depth_max = 4, .values_max = 7, .elements_max = 3, .members_max = 2}, text));
    EXPECT_FALSE(is_within({.depth_max = 3}, text));
    EXPECT_FALSE(is_within({.values_max = 6}, text));
    EXPECT_FALSE(is_within({.elements_max = 2}, text));
    EXPECT_FALSE(is_within({.members_max = 1}, text));
}

TEST(JsonLimits, StringsNeitherCountNorHideValues) {
    EXPECT_TRUE(is_within({.depth_max = 1, .values_max = 1}, R"(["[,\",'{"])"));
    for (const char* text : {R"(["\\",1])", R"(["'",1])", R"(['"',1])", R"(]]["",1)"})
        EXPECT_FALSE(is_within({.values_max = 1}, text)) << text;
}

TEST(JsonLimits, ADocumentIsParsedUpToTheDefaultLimits) {
    const auto nested = [](std::size_t depth) { return std::string(depth, '[') + std::string(depth, ']'); };
    EXPECT_TRUE(parse_document(nested(128)).is_array());
    EXPECT_TRUE(parse_document(nested(129)).is_discarded());

    const ResourceCap cap(64);
    EXPECT_EQ(parse_document("[" + repeated("0,", 499'999) + "0]").size(), 500'000U);
    EXPECT_TRUE(parse_document("[" + repeated("0,", 500'000) + "0]").is_discarded());
}

}  // namespace
}  // namespace outrider::json::limits_test
