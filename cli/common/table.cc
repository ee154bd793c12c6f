#include "cli/common/table.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/check.h"
#include "base/printable.h"
#include "base/utf8.h"

namespace outrider::cli {

void Table::add(std::vector<std::string> row) {
    require(row.size() <= rows_.front().size(), "each cell of a table has a heading");
    for (std::string& cell : row)
        cell = printable_text(cell);
    rows_.push_back(std::move(row));
}

std::vector<std::string> Table::lines() const {
    std::vector<std::size_t> widths(rows_.front().size());
    for (const auto& row : rows_) {
        for (std::size_t i = 0; i < row.size(); ++i) {
            const std::size_t width = utf8_length(row[i]);
            if (width <= layout_.column_max) widths[i] = std::max(widths[i], width);
        }
    }

    std::vector<std::string> out;
    for (const auto& row : rows_) {
        std::string& line = out.emplace_back();
        for (std::size_t i = 0; i < row.size(); ++i) {
            const std::string padding(widths[i] - std::min(widths[i], utf8_length(row[i])), ' ');
            const bool to_right = i < layout_.alignments.size() && layout_.alignments[i] == '>';
            line.append(to_right ? padding + row[i] : row[i] + padding).append(layout_.gap, ' ');
        }
        line.erase(line.find_last_not_of(' ') + 1);
    }
    return out;
}

std::string Table::text() const {
    return joined(lines(), "\n") + "\n";
}

}  // namespace outrider::cli
