// A stored config version keeps the meaning of its old spellings. New files must not use them.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "config/overlay.h"
#include "config/version_text.h"
#include "tests/config/config_helpers.h"

namespace outrider::config::old_spellings_test {
namespace {

using testing::Contains;
using testing::HasSubstr;
using testing::IsEmpty;

const std::string kOtherSections =
    "[[listener]]\nname = 'in'\nlisten = '127.0.0.1:8080'\n[store.db]\nurl = "
    "'postgres://shop@localhost/shop'\n"
    "[node]\nservice = 'shop'\naddress = '127.0.0.1'\n[gossip]\nkeys = ['" +
    std::string(32, 'k') + "']\n";

std::string routing(const std::string& route, const std::string& cluster) {
    return "[[route]]\nlistener = 'in'\nmatch.path = '/pay'\ncluster = 'app'\n" + route +
           "\n[[cluster]]\nname = 'app'\nendpoints = ['127.0.0.1:3000']\n" + cluster + "\n";
}

std::string keyed(const std::string& keys) {
    return routing("idempotency = { store = 'db', " + keys + " }", "");
}

std::string with_cluster(const std::string& lines) {
    return routing("", lines);
}

// The local config file reads $WORD, so a version may read it too.
LoadResult load_stored(const std::string& version, const Proposal* proposal = nullptr) {
    const EnvLookup env = [](const std::string&) { return std::nullopt; };
    const std::string own = kOtherSections + routing("name = '${WORD:-local}'", "");
    return parse_layers(parse_file(own, "own", env, "host"), {"stored", version}, proposal, env, "host");
}

// Expects that `old_text` means `new_text` as a stored version, and is refused as any kind of new file.
void expect_migrated(const std::string& old_text, const std::string& new_text, const std::string& advice) {
    SCOPED_TRACE(old_text);
    const LoadResult before = load_stored(old_text);
    const LoadResult after = load_stored(new_text);
    ASSERT_TRUE(before.settings && after.settings) << testing::PrintToString(lines_of(before));
    EXPECT_TRUE(before.settings->routes == after.settings->routes);
    EXPECT_TRUE(before.settings->clusters == after.settings->clusters);
    EXPECT_EQ(before.diagnostics.size(), after.diagnostics.size());

    EXPECT_EQ(canonical_routing(old_text), canonical_routing(new_text));

    // `ctl rollout undo` proposes a stored version again.
    const Proposal undo{.in_use = new_text};
    EXPECT_TRUE(load_stored(old_text, &undo).settings);

    EXPECT_TRUE(parse_text(kOtherSections + new_text).settings);
    EXPECT_FALSE(parse_text(kOtherSections + old_text).settings);
    EXPECT_THAT(version_from("new", new_text, "shop").mistakes, IsEmpty());
    const VersionText applied = version_from("new", old_text, "shop");
    EXPECT_EQ(applied.text, "");
    ASSERT_EQ(applied.mistakes.size(), 1U);
    EXPECT_THAT(to_string(applied.mistakes[0]), HasSubstr(advice));
}

TEST(OldSpellings, KeepTheirMeaningOnlyInAStoredVersion) {
    expect_migrated(keyed("window = '7d'"), keyed("ttl = '7d'"),
                    "route[1].idempotency.window: is no longer supported; write `ttl`");
    expect_migrated(keyed("on_unknown = 'fence'"), keyed("on_unknown = 'exactly-once'"), "\"exactly-once\"");
    expect_migrated(with_cluster("health.prober = 'emergent-leader'"),
                    with_cluster("health.prober = 'shared'"), "\"shared\"");
    expect_migrated(with_cluster("channel = { mode = 'pipelined', depth = 8 }"),
                    with_cluster("pipelining = { depth = 8 }"), "write [cluster.pipelining]");
}

TEST(OldSpellings, WindowOverridesTheDefaultOfContentMode) {
    const std::string content = "mode = 'content', cookies = ['session'], ";
    expect_migrated(keyed(content + "window = '1h'"), keyed(content + "ttl = '1h'"), "write `ttl`");
}

TEST(OldSpellings, ChannelWithoutPipelinedModeLeavesPipeliningOff) {
    for (const char* lines :
         {"channel = {}", "channel = { depth = 8 }", "channel = { mode = 'pooled', depth = 8 }"})
        expect_migrated(with_cluster(lines), with_cluster(""), "delete it");
}

TEST(OldSpellings, AWordMayComeFromAVariable) {
    expect_migrated(keyed("on_unknown = '${WORD:-fence}'"), keyed("on_unknown = 'exactly-once'"),
                    "\"exactly-once\"");
    expect_migrated(with_cluster("channel.mode = '${WORD:-pipelined}'"), with_cluster("pipelining = {}"),
                    "write [cluster.pipelining]");
}

TEST(OldSpellings, AHeaderMayBeNamedWindow) {
    const std::string version = routing("match.headers = { window = 'fence' }", "");
    EXPECT_THAT(version_from("new", version, "shop").mistakes, IsEmpty());
    EXPECT_TRUE(load_stored(version).settings.value().routes ==
                parse_text(kOtherSections + version).settings.value().routes);
}

TEST(OldSpellings, SafetyChecksCompareAcrossSpellings) {
    const std::string stored = keyed("window = '7d', on_unknown = 'fence'");
    const std::string same = keyed("ttl = '7d', on_unknown = 'exactly-once'");
    const std::string shorter = keyed("ttl = '2d', on_unknown = 'exactly-once'");
    EXPECT_TRUE(lost_safety_checks(stored, same).empty());
    EXPECT_FALSE(lost_safety_checks(stored, shorter).empty());

    const Proposal proposal{.in_use = stored};
    EXPECT_TRUE(load_stored(same, &proposal).settings);
    EXPECT_THAT(lines_of(load_stored(shorter, &proposal)), Contains(HasSubstr("--allow keys")));
}

}  // namespace
}  // namespace outrider::config::old_spellings_test
