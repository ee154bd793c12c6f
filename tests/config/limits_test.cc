// Tests that a generated config file past a limit is refused before it is built.
#include "config/text/document.h"
#include "tests/base/resource_cap.h"
#include "tests/config/config_helpers.h"

namespace outrider::config::limits_test {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;

TEST(ConfigLimits, AFileOfTinyValuesIsRefusedCheaply) {
    for (const std::string_view piece : {"0,", "{},", "\n[0,0,0,0],", "[[[[[[[[0]]]]]]]],", "{a=0,b=0},"}) {
        const std::string text = "a = [" + repeated(piece, (2 << 20) / piece.size()) + "]";
        const ResourceCap cap(16);
        EXPECT_THAT(lines_of(parse_text(text)), ElementsAre(HasSubstr("more than 400000 settings"))) << piece;
    }
}

TEST(ConfigLimits, HeadersAndStringsAreNoValues) {
    // The syntax error in the first line keeps the parser from building the values.
    const auto error_with = [](std::size_t elements) {
        const std::string text = "?\n[[a]]\nb = '=,['\n[c]\nd = [" + repeated("0,", elements - 1) + "0]";
        return lines_of(parse_text(text));
    };
    EXPECT_THAT(error_with(kFileValuesMax - 2), ElementsAre(HasSubstr("not valid TOML")));
    EXPECT_THAT(error_with(kFileValuesMax - 1), ElementsAre(HasSubstr("more than 400000 settings")));
}

TEST(ConfigLimits, VariablesThatAddUpAreRefusedCheaply) {
    const Environment environment{{"LONG", std::string(60'000, 'x')}, {"SHORT", "x"}};
    for (const std::string& text :
         {"a = [" + repeated("'${LONG}',", 1000) + "]", "a = '" + repeated("${SHORT}", 300'000) + "'"}) {
        const ResourceCap cap(96);
        EXPECT_THAT(lines_of(parse_text(text, environment)), ElementsAre(HasSubstr("more than 16 MiB")));
    }
}

TEST(ConfigLimits, OneStringReportsABoundedNumberOfErrors) {
    EXPECT_EQ(expand_environment(repeated("${}", 1000), {}).errors.size(), 100U);
}

}  // namespace
}  // namespace outrider::config::limits_test
