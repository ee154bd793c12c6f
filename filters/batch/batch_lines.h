// Says whether a body of lines can be joined with the bodies of other clients. Pure.
//
// The lines are not validated: that is the server's task. The question is only whether a line could change
// its meaning, or its neighbour's, in a longer body. In doubt a body goes alone, which is always right.
#pragma once

#include <cstddef>
#include <string_view>

namespace outrider::policy {

// Returns the number of lines that are not blank, or 0 if the body must go alone. That is so when it
//   * is binary, or begins with a byte order mark, which servers skip only at the start of a body;
//   * ends inside a quoted string or with a backslash, which would swallow the next client's line;
//   * has the semicolon that ends an SQL statement, after which a server reads no further line.
std::size_t joinable_lines(std::string_view body);

// Does the same for InfluxDB's line protocol, and counts points. A body also goes alone when a point has no
// timestamp: InfluxDB gives all such points of a call the same time, and keeps one for each series.
std::size_t joinable_points(std::string_view body);

}  // namespace outrider::policy
