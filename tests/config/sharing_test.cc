// Tests the values, conflicts and warnings of [route.batch].
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/config/config_helpers.h"

namespace outrider::config::sharing_test {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;

std::string forwarding(std::string_view lines) {
    return file_with_route("cluster = \"app\"\n" + std::string(lines));
}
std::string batching(std::string_view keys) {
    return forwarding("match = { path = \"/orders\" }\nbatch = { " + std::string(keys) + " }");
}
constexpr std::string_view kBatch = "format = \"json-array\", path = \"/orders/bulk\"";

TEST(ConfigBatch, NeedsACluster) {
    const LoadResult result = parse_text(
        file_with_route("respond = {}\nmatch.path = '/o'\nbatch = { format = 'ndjson', path = '/b' }"));
    EXPECT_THAT(lines_of(result), testing::Contains(HasSubstr("this route has no cluster")));
}

TEST(ConfigBatch, TheFormatIsRequiredAndTheRestHasDefaults) {
    const LoadResult result = parse_text(batching(kBatch));
    ASSERT_TRUE(result.settings) << testing::PrintToString(lines_of(result));
    EXPECT_THAT(result.diagnostics, IsEmpty());
    BatchSettings expected;
    expected.path = "/orders/bulk";
    EXPECT_EQ(result.settings->routes.at(0).batch, expected);
    EXPECT_THAT(lines_of(parse_text(batching(""))), ElementsAre(HasSubstr("format")));
}

TEST(ConfigBatch, MistakesAreNamed) {
    const std::pair<const char*, const char*> cases[] = {
        {"format = \"csv\", path = \"/b\"", "csv"},
        {"format = \"ndjson\", path = \"b\"", "must begin with '/'"},
        {"format = \"ndjson\", path = \"/b?x=1\"", "without '?'"},
        {"format = \"ndjson\", path = \"/b\", max_items = 0", "max_items"},
        {"format = \"ndjson\", path = \"/b\", max_bytes = \"17MiB\"", "max_bytes"},
        {"format = \"ndjson\", path = \"/b\", linger = \"2s\"", "linger"},
        {"format = \"json-rpc\", path = \"/b\", envelope = true", "only with json-array and ndjson"},
        {R"(format = "lines", envelope = true)", "only with json-array and ndjson"},
        {R"(format = "lines", items = "/a")", "only with format = \"json-field\""},
        {R"(format = "json-field", items = "/a")", "requires items and results"},
        {R"(format = "json-field", items = "", results = "")", "not a JSON pointer"},
        {R"(format = "json-field", items = "a", results = "/b")", "not a JSON pointer"},
        {R"(format = "json-field", items = "/a", results = "/b", renumber = "/i")", "not a JSON member name"},
        {R"(format = "ndjson", queries = ["a=b"])", "only with lines"},
        {R"(format = "lines", max_in_flight = 0)", "max_in_flight"},
    };
    for (const auto& [keys, said] : cases) {
        const LoadResult result = parse_text(batching(keys));
        EXPECT_FALSE(result.settings) << keys;
        EXPECT_THAT(lines_of(result), ElementsAre(HasSubstr(said))) << keys;
    }
}

TEST(ConfigBatch, ARouteOfManyPathsIsWarnedAboutAndOneWithoutPostIsRefused) {
    const std::string batch = "\nbatch = { " + std::string(kBatch) + " }";
    EXPECT_THAT(lines_of(parse_text(forwarding("match.path = \"/o/{id}\"" + batch))),
                ElementsAre(HasSubstr("all calls go to batch.path")));
    EXPECT_THAT(lines_of(parse_text(forwarding("match = { path = \"/o\", methods = [\"PUT\"] }" + batch))),
                ElementsAre(HasSubstr("match.methods does not list POST")));
}

TEST(ConfigSharing, RoundTrips) {
    for (const std::string& lines :
         {std::string("match.path = \"/o\"\nbatch = { format = \"json-rpc\", path = \"/rpc\", linger = "
                      "\"3ms\", max_items = 7, max_bytes = \"2KiB\", atomic = true, max_in_flight = 3 }"),
          std::string(R"(batch = { format = "influx", queries = ["db=a b"], ignore_query = ["id"] })"),
          std::string(R"(batch = { format = "json-field", items = "/a/b", results = "/c", renumber = "i" })"),
          std::string(R"(batch = { format = "json-field", items = "/docs", results = "" })"),
          std::string("match.path = \"/o\"\nbatch = { format = \"ndjson\", path = \"/b\", envelope = true "
                      "}")}) {
        const LoadResult first = parse_text(forwarding(lines));
        ASSERT_TRUE(first.settings) << testing::PrintToString(lines_of(first));
        const LoadResult second = parse_text(to_toml(*first.settings));
        ASSERT_TRUE(second.settings) << lines << testing::PrintToString(lines_of(second));
        EXPECT_EQ(*first.settings, *second.settings) << lines;
    }
}

}  // namespace
}  // namespace outrider::config::sharing_test
