// Says whether a body of lines can be joined with the bodies of other clients. Pure.
//
// The lines are not validated: that is the server's task. The question is only whether a line could change
// its meaning, or its neighbour's, in a longer body. In doubt a body goes alone, which is always right.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

namespace outrider::policy {

// Returns the number of lines that are not blank, or 0 if the body must go alone. That is so when it
//   * is binary, or begins with a byte order mark, which servers skip only at the start of a body;
//   * ends inside a quoted string or with a backslash, which would swallow the next client's line;
//   * has the semicolon that ends an SQL statement, after which a server reads no further line.
std::size_t joinable_lines(std::string_view body);

struct JoinablePoints {
    std::size_t count = 0;  // 0: the body goes alone
    std::string text{};
    bool lacks_timestamp = false;  // and `timestamp` is empty
};

// Does the same for InfluxDB's line protocol, and adds `timestamp` to each point that has none. InfluxDB
// would give all such points of a call the same time, and keep one for each series.
JoinablePoints joinable_points(std::string_view body, std::string_view timestamp);

// Writes a time in the precision that a write's path and query ask for. Returns an empty text for a precision
// that is unknown, or too coarse to tell requests apart.
std::string influx_timestamp(std::string_view target, std::int64_t unix_nanos);

}  // namespace outrider::policy
