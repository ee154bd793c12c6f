// Decides whether a body in the batch format `lines` or `influx` can be joined with other clients' bodies.
//
// Validating the lines is left to the server. These functions only check whether joining could change the
// meaning of a line. If in doubt, the body is forwarded unbatched, which is always correct.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

namespace outrider::filters {

// Returns the number of lines that are not blank. Returns 0 if the body must be sent alone, because it
//   * is binary, or begins with a byte order mark, which servers skip only at the start of a body;
//   * ends with a backslash, or inside a string, a bracket or a comment by the rules of JSON, SQL or CSV,
//     which would swallow the next client's line;
//   * begins like an SQL statement, so that the next client's statement would be read as its data;
//   * has the semicolon that ends an SQL statement, after which a server reads no further line.
std::size_t joinable_lines(std::string_view body);

struct JoinablePoints {
    // Counts the points. 0 means that the body must be sent alone.
    std::size_t count = 0;

    // Holds the body with the missing timestamps added.
    std::string text{};

    // True if the body must be sent alone because a point needs a timestamp, and the caller gave none.
    bool timestamp_missing = false;
};

// Counts the points of a body in InfluxDB's line protocol, and adds `timestamp` to each point that has none.
// Otherwise InfluxDB would give all such points of a call the same time, and keep only one for each series.
JoinablePoints joinable_points(std::string_view body, std::string_view timestamp);

// Formats a time in the precision that `target`, the path and query of a write, asks for. Returns "" if that
// precision is unknown, or coarser than microseconds and so cannot tell requests apart.
std::string influx_timestamp(std::string_view target, std::int64_t unix_nanos);

}  // namespace outrider::filters
