#include "control/rollout/local_configs.h"

#include <gmock/gmock.h>

namespace outrider::rollout::local_configs_test {
namespace {

using testing::ElementsAre;
using testing::IsEmpty;

Current version_7_over(Lines local_configs) {
    return {.id = {.number = 7, .sha256 = ""}, .local_configs = std::move(local_configs)};
}

TEST(LocalConfigs, AreOverriddenUnlessTheyEqualTheVersionOrAFileOfTheRollout) {
    const Current current = version_7_over({"a", "b"});
    EXPECT_TRUE(is_overridden({.deployed = "new", .version = "v"}, 7, current));
    for (const char* const file : {"a", "b", "v", ""})
        EXPECT_FALSE(is_overridden({.deployed = file, .version = "v"}, 7, current)) << file;
}

TEST(LocalConfigs, AreNotOverriddenWhileServedOrWithoutARecord) {
    EXPECT_FALSE(is_overridden({.deployed = "new"}, 7, version_7_over({"a"})));
    EXPECT_FALSE(is_overridden({.deployed = "new", .version = "v"}, 8, version_7_over({"a"})));
    EXPECT_FALSE(is_overridden({.deployed = "new", .version = "v"}, 7, version_7_over({})));
}

TEST(LocalConfigs, AreRecordedOnceEachUpToABound) {
    View view;
    view.current.value = version_7_over({"earlier"});
    EXPECT_THAT(local_configs_of(view), ElementsAre("earlier"));
    view.sidecars["older program"] = {};
    view.sidecars["reloaded"].report.value.digests = {.loaded = "b", .deployed = "b"};
    view.sidecars["not reloaded"].report.value.digests = {.loaded = "a", .deployed = "b"};
    EXPECT_THAT(local_configs_of(view), ElementsAre("a", "b"));
    for (std::size_t i = 0; i < kLocalConfigsMax; ++i)
        view.sidecars[std::to_string(i)].report.value.digests.loaded = std::to_string(i);
    EXPECT_THAT(local_configs_of(view), IsEmpty());
}

}  // namespace
}  // namespace outrider::rollout::local_configs_test
