// Formats the access log: one line for each exchange. access_log_writer.h writes the lines to a file.
//
// Text is logfmt (key=value, space-separated, keys always in the same order); JSON is one object a line with
// the same keys. No byte that a client or upstream sends can end a line, close a quote or start a field:
//   * Text: '"' and '\' get a backslash. Control bytes, DEL and bytes above 0x7E become \xNN. In unquoted
//     values, so do spaces, quotes and '='.
//   * JSON: escaping follows RFC 8259 section 7. Bytes that are not UTF-8 become U+FFFD.
// Absent values are "-" in text, null in JSON.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>

#include "base/time.h"
#include "filters/flags.h"

namespace outrider::proxy {

// Describes a finished exchange. The views must live only during the call that formats the entry.
struct AccessEntry {
    // The time at which the request head was complete. The log has whole milliseconds, in UTC.
    WallTime time;
    std::string_view listener;
    std::string_view route;
    std::string_view method;
    std::string_view path;  // the target with its query
    std::string_view protocol = "HTTP/1.1";
    int status = 0;  // 0: client left before it
    filters::Flags flags;
    int grpc_status = -1;         // written for gRPC calls only
    std::uint64_t bytes_in = 0;   // of the request's body
    std::uint64_t bytes_out = 0;  // of the response's body
    // The log has durations in milliseconds with three decimals, truncated to the microsecond.
    Duration duration{0};
    std::optional<Duration> upstream_duration;  // unset: nothing sent upstream
    std::uint32_t attempts = 0;                 // sent to the upstream
    std::string_view endpoint;                  // host:port of the last attempt
    std::string_view request_id;
    // Is first, replayed, waited, conflict, mismatch, missing or store_error; empty without the filter.
    std::string_view idempotency;
    std::string_view client;  // see filters::client_address()
    std::string_view host;
    // A line has the remaining fields only if they are not empty.
    std::string_view peer;  // if it differs from `client`
    std::string_view caller;
    std::string_view key_id;
    std::string_view repeat;  // "stopped" or "forwarded"
};

// Bounds the size of a field after escaping. The rest is replaced by "…"; the text format has no other
// non-ASCII bytes, so that mark cannot be forged there.
inline constexpr std::size_t kAccessPathMax = 1024;
inline constexpr std::size_t kAccessShortFieldMax = 64;  // addresses, and outrider's own words
inline constexpr std::size_t kAccessFieldMax = 256;      // every other string

// Bounds a line, including its newline. The bound is at most PIPE_BUF, so that a pipe write is atomic.
inline constexpr std::size_t kAccessLineMax = 4096;

// These write one line with its newline to `out`, and return its length. They require cap >= kAccessLineMax,
// and may overwrite that many bytes. They do not allocate; a common line takes about 500 instructions.
std::size_t format_text(const AccessEntry& entry, char* out, std::size_t cap);
std::size_t format_json(const AccessEntry& entry, char* out, std::size_t cap);

}  // namespace outrider::proxy
