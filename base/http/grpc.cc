#include "base/http/grpc.h"

#include <algorithm>
#include <array>

#include "base/bytes.h"
#include "base/check.h"
#include "base/hex.h"

namespace outrider::grpc {

namespace {

using namespace std::chrono_literals;  // NOLINT: literals only

struct TimeUnit {
    char letter;
    Duration length;
};
constexpr TimeUnit kTimeUnits[] = {{'n', 1ns}, {'u', 1us}, {'m', 1ms}, {'S', 1s}, {'M', 1min}, {'H', 1h}};
constexpr std::int64_t kTimeoutCountMax = 99'999'999;
constexpr std::size_t kTimeoutTextMax = 9;  // eight digits and a unit
constexpr Duration kTimeoutMax = 10 * 365 * 24h;

constexpr std::string_view kAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

constexpr std::string_view kWebType = "application/grpc-web";
constexpr std::string_view kWebTextType = "application/grpc-web-text";
constexpr char kWebTrailersFlag = '\x80';

// Decodes the base64 of a grpc-web-text body, up to the first invalid byte. A server may encode each of its
// writes separately, so '=' padding may appear anywhere in the text.
std::string decode_web_text(std::string_view text) {
    std::string bytes;
    std::size_t bits = 0;
    int bit_count = 0;
    for (const char c : text) {
        if (c == '=') {
            bit_count = 0;
            continue;
        }
        const std::size_t digit = kAlphabet.find(c);
        if (digit == std::string_view::npos) break;
        bits = bits << 6 | digit;
        bit_count += 6;
        if (bit_count < 8) continue;
        bit_count -= 8;
        bytes += static_cast<char>(bits >> bit_count & 0xFF);
    }
    return bytes;
}

// Returns the message size from gRPC's five-byte prefix. `input` must begin with a whole prefix.
std::size_t size_in_prefix(std::string_view input) {
    std::size_t size = 0;
    for (const char c : input.substr(1, 4))
        size = size << 8 | static_cast<unsigned char>(c);
    return size;
}

// Returns the last frame with its prefix, or nothing if `body` ends inside a frame.
std::string_view last_frame(std::string_view body) {
    while (body.size() >= kPrefixSize) {
        const std::size_t size = kPrefixSize + size_in_prefix(body);
        if (size == body.size()) return body;
        body.remove_prefix(std::min(size, body.size()));
    }
    return {};
}

bool is_base64(std::string_view text) {
    text = text.substr(0, text.find_last_not_of('=') + 1);
    const std::size_t rest = text.size() % 4;
    if (rest == 1 || text.find_first_not_of(kAlphabet) != std::string_view::npos) return false;

    // The unused bits of the last character must be zero (RFC 4648 section 3.5).
    return rest == 0 || kAlphabet.find(text.back()) % (rest == 2 ? 16 : 4) == 0;
}

}  // namespace

bool has_bad_binary_field(const http::Head& head) {
    return std::any_of(head.all().begin(), head.all().end(), [&](const http::FieldRef& f) {
        const std::string_view name = head.name(f);
        return name.size() >= 4 && iequals(name.substr(name.size() - 4), "-bin") && !is_base64(head.value(f));
    });
}

bool is_content_type(std::string_view content_type) {
    if (!iequals(content_type.substr(0, kContentType.size()), kContentType)) return false;
    const std::string_view rest = trim_ows(content_type.substr(kContentType.size()));
    return rest.empty() || rest.front() == '+' || rest.front() == ';';
}

bool is_web_type(std::string_view content_type) {
    return iequals(content_type.substr(0, kWebType.size()), kWebType);
}

std::string_view code_text(Code code) {
    static constexpr std::array<std::string_view, kCodes> kTexts{
        "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15", "16"};
    return kTexts[static_cast<std::size_t>(code)];
}

Code parse_code(std::string_view text) {
    const std::optional<std::uint64_t> number = parse_decimal(text);
    return number && *number < kCodes ? static_cast<Code>(*number) : Code::kUnknown;
}

std::optional<Code> code_of(std::span<const http::Field> trailers) {
    for (const http::Field& f : trailers) {
        if (iequals(f.name, "grpc-status")) return parse_code(f.value);
    }
    return {};
}

std::optional<Code> code_of(const http::ResponseHead& head) {
    if (head.framing != http::Framing::kNone) return {};
    const http::FieldRef* const field = head.find("grpc-status");
    if (field == nullptr) return {};
    return parse_code(head.value(*field));
}

std::optional<Code> web_code_of(std::string_view content_type, std::string_view body) {
    if (iequals(content_type.substr(0, kWebTextType.size()), kWebTextType))
        return web_code_of(kWebType, decode_web_text(body));

    const std::string_view frame = last_frame(body);
    if (!frame.starts_with(kWebTrailersFlag)) return {};
    for (std::string_view lines = frame.substr(kPrefixSize); !lines.empty();) {
        std::string_view line = take_until(lines, '\n');
        if (iequals(take_until(line, ':'), "grpc-status"))
            return parse_code(trim_ows(take_until(line, '\r')));
    }
    return {};
}

Code code_for_reset(std::uint32_t error) {
    // RFC 9113 section 7 defines these errors.
    constexpr std::uint32_t kCancel = 8;
    constexpr std::uint32_t kEnhanceYourCalm = 11;
    constexpr std::uint32_t kInadequateSecurity = 12;
    if (error == kCancel) return Code::kCanceled;
    if (error == kEnhanceYourCalm) return Code::kResourceExhausted;
    return error == kInadequateSecurity ? Code::kPermissionDenied : Code::kInternal;
}

int status_for(Code code) {
    // The table is in the order of Code.
    static constexpr std::array<int, kCodes> kStatuses{200, 499, 500, 400, 504, 404, 409, 403, 429,
                                                       400, 409, 400, 404, 500, 503, 500, 401};
    return kStatuses[static_cast<std::size_t>(code)];
}

Code code_for(int status) {
    if (status == 401) return Code::kUnauthenticated;
    if (status == 403) return Code::kPermissionDenied;
    if (status == 404 || status == 501) return Code::kUnimplemented;
    if (status == 408 || status == 504) return Code::kDeadlineExceeded;
    if (status == 409) return Code::kAborted;
    if (status == 413 || status == 429 || status == 431) return Code::kResourceExhausted;
    if (status == 499) return Code::kCanceled;
    if (status == 502 || status == 503) return Code::kUnavailable;
    if (status >= 500) return Code::kInternal;
    return status >= 400 ? Code::kInvalidArgument : Code::kUnknown;
}

Code code_seen_for(int status) {
    if (status == 400) return Code::kInternal;
    if (status == 401 || status == 403 || status == 404) return code_for(status);
    return status == 429 || (status >= 502 && status <= 504) ? Code::kUnavailable : Code::kUnknown;
}

std::string percent_encoded(std::string_view text) {
    constexpr std::string_view kAllButPercent = R"( !"#$&'()*+,-./:;<=>?@[\]^_`{|}~)";
    // HTTP/2 forbids whitespace at the ends of a value (RFC 9113 section 8.2.1).
    return outrider::percent_encoded(trim_ows(text), kAllButPercent);
}

std::optional<Duration> parse_timeout(std::string_view text) {
    if (text.size() < 2 || text.size() > kTimeoutTextMax) return {};
    const std::optional<std::uint64_t> count = parse_decimal(text.substr(0, text.size() - 1));
    for (const TimeUnit& unit : kTimeUnits) {
        if (count && unit.letter == text.back())
            return unit.length * std::min(static_cast<std::int64_t>(*count), kTimeoutMax / unit.length);
    }
    return {};
}

std::string timeout_text(Duration time) {
    // The loop always finds a unit, because any Duration fits in 8 digits of hours.
    const TimeUnit* unit = kTimeUnits;
    while (time / unit->length > kTimeoutCountMax)
        ++unit;
    return std::to_string(std::max<std::int64_t>(1, time / unit->length)) + unit->letter;
}

void append_prefix(std::string& out, std::uint64_t size) {
    require(size <= UINT32_MAX, "a gRPC message is smaller than 4 GiB");
    out += '\0';
    for (const int shift : {24, 16, 8, 0})
        out += static_cast<char>(size >> shift & 0xFF);
}

void append_message(std::string& out, std::string_view message) {
    append_prefix(out, message.size());
    out += message;
}

Message take_message(std::string_view& input, std::size_t size_max) {
    if (input.size() < kPrefixSize) return {Message::Kind::kNeedMore};
    if (input.front() != '\0') return {Message::Kind::kCompressed};
    const std::size_t size = size_in_prefix(input);
    if (size > size_max) return {Message::Kind::kTooLarge};
    if (input.size() - kPrefixSize < size) return {Message::Kind::kNeedMore};
    const std::string_view bytes = input.substr(kPrefixSize, size);
    input.remove_prefix(kPrefixSize + size);
    return {Message::Kind::kWhole, bytes};
}

std::size_t first_frame_size(std::string_view body) {
    return body.size() < kPrefixSize ? 0 : kPrefixSize + size_in_prefix(body);
}

bool ends_between_messages(std::string_view body) {
    return body.empty() || !last_frame(body).empty();
}

}  // namespace outrider::grpc
