// Lays out rows of text in aligned columns, for a terminal.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

namespace outrider::cli {

struct TableLayout {
    // Has '>' for each column that is aligned to the right. The others are aligned to the left.
    std::string alignments{};
    // A wider cell shifts the rest of its own row, so that one long name does not widen all other rows.
    std::size_t column_max = 80;
    std::size_t gap = 2;
};

// Each column is as wide as its widest cell. The first row is the heading.
class Table {
  public:
    explicit Table(std::vector<std::string> heading, TableLayout layout = {})
        : rows_{std::move(heading)}, layout_(std::move(layout)) {}

    // A row must not have more cells than the heading. The cells are escaped with printable_text().
    void add(std::vector<std::string> row);

    // Returns whether the table has only its heading.
    bool empty() const { return rows_.size() == 1; }

    // Returns one line for each row, without trailing spaces.
    std::vector<std::string> lines() const;

    // Returns all lines, each with a newline.
    std::string text() const;

  private:
    std::vector<std::vector<std::string>> rows_;
    TableLayout layout_;
};

}  // namespace outrider::cli
