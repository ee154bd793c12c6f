#include "cli/common/table.h"

#include <gmock/gmock.h>

namespace outrider::cli {
namespace {

using testing::ElementsAre;

TEST(TerminalTable, AlignsByCharactersAndLeavesNoTrailingSpace) {
    Table table({"NAME", "N", "STATE"}, {.alignments = "<>"});
    table.add({"\u00e4", "100", "up"});
    table.add({"b"});
    EXPECT_EQ(table.text(), "NAME    N  STATE\n\u00e4     100  up\nb\n");
}

TEST(TerminalTable, AnOverlongCellShiftsOnlyItsOwnRow) {
    Table table({"A", "B"}, {.column_max = 4, .gap = 1});
    table.add({"12345", "x"});
    table.add({"12", "y"});
    EXPECT_THAT(table.lines(), ElementsAre("A  B", "12345 x", "12 y"));
}

TEST(TerminalTable, MeasuresCellsAfterEscapingThem) {
    Table table({"A", "B"});
    table.add({"\n", "x"});
    EXPECT_THAT(table.lines(), ElementsAre("A     B", R"(\x0a  x)"));
}

}  // namespace
}  // namespace outrider::cli
