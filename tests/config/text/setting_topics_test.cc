// Checks the table of topics itself. integration/proxy/lifecycle/test_mistakes.py checks which hint each
// mistake gets.
#include "config/text/setting_topics.h"

#include "base/bytes.h"
#include "tests/config/config_helpers.h"
#include "tests/config/reference_tables.h"

namespace outrider::config::setting_topics_test {
namespace {

using testing::HasSubstr;

// Returns a file that has the topic's example under the first of its headers.
std::string file_of(const Topic& topic) {
    const std::string header(topic.header.substr(0, topic.header.find(" or ")));
    std::string file;
    if (header.starts_with("[route.")) file = "[[route]]\n";
    if (header.starts_with("[cluster.")) file = "[[cluster]]\n";
    return file + header + "\n" + std::string(topic.example) + "\n";
}

// The rest of the file is missing, so the only acceptable errors are about what the example depends on.
TEST(SettingTopics, EveryExampleHasRealSettingsWithValidValues) {
    const std::string secret(32, 'k');
    const Environment environment{{"DATABASE_URL", "postgres://db/shop"},
                                  {"PASSWORD", secret},
                                  {"STORE_KEY", secret},
                                  {"GROUP_SECRET", secret},
                                  {"GOSSIP_KEY", secret}};
    for (const Topic& topic : all_topics()) {
        EXPECT_EQ(topic.example.empty(), topic.header.empty()) << topic.words;
        if (topic.example.empty()) continue;
        for (const std::string& line : lines_of(parse_text(file_of(topic), environment))) {
            for (const char* mistake :
                 {"unknown key", "not valid TOML", "expected ", "' is not ", "out of range", "is not set"})
                EXPECT_THAT(line, testing::Not(HasSubstr(mistake))) << topic.example;
        }
    }
}

TEST(SettingTopics, EveryTopicNamesRealTables) {
    const auto tables = reference_tables();
    for (const Topic& topic : all_topics()) {
        for (std::string_view rest = topic.tables; !rest.empty();) {
            const std::string name(take_until(rest, ' '));
            EXPECT_TRUE(name == "top" || tables.contains(name)) << name;
        }
    }
}

TEST(SettingTopics, OnlyTheFirstFiftyUnknownSettingsGetAHint) {
    std::string file = "[drain]\n";
    for (int i = 0; i < 60; ++i)
        file += "nonsense" + std::to_string(i) + " = 1\n";
    EXPECT_THAT(lines_of(parse_text(file + smallest_file())),
                testing::Contains(HasSubstr("this table can have")).Times(50));
}

}  // namespace
}  // namespace outrider::config::setting_topics_test
