// gRPC's own vocabulary on top of HTTP: content type, status codes, timeouts, and the prefix of a message. Pure.
//
// Source: "gRPC over HTTP2" (PROTOCOL-HTTP2.md in the grpc repository), and its http-grpc-status-mapping.md.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/http/message.h"
#include "base/time.h"

namespace outrider::grpc {

inline constexpr std::string_view kContentType = "application/grpc";

// True for "application/grpc", alone or before '+' or ';'. gRPC-Web ("application/grpc-web") is ordinary HTTP.
bool is_content_type(std::string_view content_type);

inline bool is_call(const http::RequestHead& head) {
    return head.method == http::Method::kPost && !head.upgrade &&
           is_content_type(head.value_of(http::FieldId::kContentType));
}

// True when a field whose name ends in "-bin" is not canonical base64, with or without padding. Some servers end the whole
// connection for such a value, also for a list with commas.
bool has_bad_binary_field(const http::Head& head);

// The values are those of grpc-status.
enum class Code : std::uint8_t {
    kOk,
    kCanceled,
    kUnknown,
    kInvalidArgument,
    kDeadlineExceeded,
    kNotFound,
    kAlreadyExists,
    kPermissionDenied,
    kResourceExhausted,
    kFailedPrecondition,
    kAborted,
    kOutOfRange,
    kUnimplemented,
    kInternal,
    kUnavailable,
    kDataLoss,
    kUnauthenticated,
};
inline constexpr std::size_t kCodes = 17;

// "0" to "16". The text is static.
std::string_view code_text(Code code);
// Any other text than that of a code is kUnknown.
Code parse_code(std::string_view text);
// The grpc-status of trailers, or of a head that ends its stream (Trailers-Only). No value: there is none.
std::optional<Code> code_of(std::span<const http::Field> trailers);
std::optional<Code> code_of(const http::ResponseHead& head);

// The status of HTTP as which a code counts, for retries, ejection and metrics.
int status_for(Code code);
// The code for a failure that has this status of HTTP. It is never kOk.
Code code_for(int status);
// The code that a gRPC client reports for a response with this status and without grpc-status.
Code code_seen_for(int status);

// The value of grpc-message for a text.
std::string percent_encoded(std::string_view text);

// Reads grpc-timeout. No value: the text is malformed. The result is at most ten years.
std::optional<Duration> parse_timeout(std::string_view text);
// Writes grpc-timeout in at most 9 bytes. It rounds down, but never to 0, which the grammar forbids.
std::string timeout_text(Duration time);

// Each message stands behind one byte "compressed" and its size in four bytes, big-endian.
inline constexpr std::size_t kPrefixSize = 5;
// Appends the prefix and the message, which is not compressed and smaller than 4 GiB.
void append_message(std::string& out, std::string_view message);

struct Message {
    enum class Kind : std::uint8_t { kWhole, kNeedMore, kTooLarge, kCompressed };
    Kind kind = Kind::kNeedMore;
    std::string_view bytes{};  // with kWhole; a part of the input
};
// Takes the first message from `input`, which changes only with kWhole. The prefix is enough for kTooLarge and kCompressed.
Message take_message(std::string_view& input, std::size_t size_max);

}  // namespace outrider::grpc
