// The spellings of 0.9 must keep their meaning throughout 1.x, because stored config versions contain them.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "config/version_text.h"
#include "tests/config/config_helpers.h"

namespace outrider::config::deprecated_test {
namespace {

using testing::AllOf;
using testing::Contains;
using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;
using testing::Not;

std::string keyed(std::string_view keys) {
    return file_with_route(
               "match.path = '/pay'\ncluster = 'app'\nidempotency = { store = 'db', namespace = 'shop', " +
               std::string(keys) + " }") +
           "[store.db]\nurl = 'postgres://shop@localhost/shop'\n";
}

std::string with_cluster(std::string_view lines) {
    return file_with_cluster("endpoints = ['127.0.0.1:3000']\n" + std::string(lines));
}

std::string with_prober(const std::string& word) {
    return with_cluster("health.prober = '" + word + "'") +
           "[node]\nservice = 'shop'\naddress = '127.0.0.1'\n[gossip]\nkeys = ['" + std::string(32, 'k') +
           "']\n";
}

// Expects that both files load with the same routes and clusters, and that only the old one gets `warning`.
void expect_equivalent(const std::string& old_file, const std::string& new_file, const std::string& warning) {
    const LoadResult before = parse_text(old_file);
    const LoadResult after = parse_text(new_file);
    ASSERT_TRUE(before.settings && after.settings) << testing::PrintToString(lines_of(before));
    EXPECT_TRUE(before.settings->routes == after.settings->routes) << old_file;
    EXPECT_TRUE(before.settings->clusters == after.settings->clusters) << old_file;
    EXPECT_THAT(lines_of(before), Contains(AllOf(HasSubstr("warning: "), HasSubstr(warning))));
    EXPECT_EQ(before.diagnostics.size(), after.diagnostics.size() + 1);
    EXPECT_THAT(lines_of(after), Not(Contains(HasSubstr("deprecated"))));
}

TEST(Deprecated, OldSpellingMeansTheSameWithOneWarning) {
    expect_equivalent(keyed("window = '7d'"), keyed("ttl = '7d'"),
                      "idempotency.window: 'window' is deprecated; write 'ttl' once no sidecar runs 0.9");
    expect_equivalent(keyed("on_unknown = 'fence'"), keyed("on_unknown = 'exactly-once'"),
                      "'fence' is deprecated; write \"exactly-once\"");
    expect_equivalent(with_prober("emergent-leader"), with_prober("shared"),
                      "'emergent-leader' is deprecated; write \"shared\"");
    expect_equivalent(with_cluster("channel = { mode = 'pipelined', depth = 8 }"),
                      with_cluster("pipelining = { depth = 8 }"), "write [cluster.pipelining]");
}

TEST(Deprecated, WindowOverridesTheDefaultOfContentMode) {
    const std::string content = "mode = 'content', cookies = ['session'], ";
    expect_equivalent(keyed(content + "window = '1h'"), keyed(content + "ttl = '1h'"), "write 'ttl'");
}

TEST(Deprecated, ChannelWithoutPipelinedModeLeavesPipeliningOff) {
    for (const char* lines :
         {"channel = {}", "channel = { depth = 8 }", "channel = { mode = 'pooled', depth = 8 }"})
        expect_equivalent(with_cluster(lines), with_cluster(""),
                          "has no effect without mode = \"pipelined\"");
}

TEST(Deprecated, WarningNamesTheReplacementOfAValueFromAVariable) {
    EXPECT_THAT(lines_of(parse_text(keyed("on_unknown = '${POLICY}'"), {{"POLICY", "fence"}})),
                Contains(HasSubstr("'${POLICY}' is deprecated; write \"exactly-once\"")));
}

TEST(Deprecated, MistakesAreStillErrors) {
    const std::vector<Row> rows{
        {keyed("window = '1h', ttl = '1h'"), "is also set under its old name 'window'"},
        {keyed("ttl = '1h', window = '1h'"), "is also set under its old name 'window'"},
        {keyed("window = '31d'"), "out of range"},
        {with_cluster("channel = {}\npipelining = {}"), "is also set under its old name 'channel'"},
        {with_cluster("channel = { mode = 'pipeline' }"), "did you mean 'pipelined'?"},
        {with_cluster("channel = { mode = 'pipelined', dept = 8 }"), "did you mean 'depth'?"},
        {with_cluster("channel.mode = 'pipelined'\nprotocol = 'http2'"), "HTTP/2 already multiplexes"},
        {with_cluster("pipelining = { mode = 'pooled' }"), "pipelining.mode: unknown key"}};
    for (const Row& row : rows) {
        const LoadResult result = parse_text(row.lines);
        EXPECT_FALSE(result.settings) << row.lines;
        EXPECT_THAT(lines_of(result), Contains(HasSubstr(row.expected)));
    }
}

TEST(Deprecated, OldNamesAreNeverSuggested) {
    EXPECT_THAT(lines_of(parse_text(with_cluster("chanel = {}"))), ElementsAre(Not(HasSubstr("channel"))));
    EXPECT_THAT(lines_of(parse_text(keyed("windo = '1h'"))), Not(Contains(HasSubstr("window"))));
}

TEST(Deprecated, HeadersMayBeNamedWindowAndTtl) {
    const std::string file = file_with_route("cluster = 'app'\nmatch.headers = { window = '1', ttl = '2' }");
    EXPECT_THAT(lines_of(parse_text(file)), IsEmpty());
}

TEST(Deprecated, SafetyChecksCompareAcrossSpellings) {
    const auto version = [](const std::string& keys) {
        return "[[route]]\nlistener = 'in'\ncluster = 'app'\nidempotency = { store = 'db', " + keys +
               " }\n[[cluster]]\nname = 'app'\nendpoints = ['127.0.0.1:3000']\n";
    };
    const std::string stored = version("window = '7d', on_unknown = 'fence'");
    EXPECT_TRUE(lost_safety_checks(stored, version("ttl = '7d', on_unknown = 'exactly-once'")).empty());
    EXPECT_FALSE(lost_safety_checks(stored, version("ttl = '2d', on_unknown = 'exactly-once'")).empty());
}

}  // namespace
}  // namespace outrider::config::deprecated_test
