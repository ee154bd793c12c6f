// Implements the parsers in syntax.h that are specific to one setting.
#include <algorithm>
#include <array>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/ed25519.h"
#include "base/grpc_code_names.h"
#include "base/secret.h"
#include "config/text/diagnostics.h"
#include "config/text/suggest.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

constexpr std::string_view kWithRetryAfter = "+retry-after";
constexpr std::size_t kPolicyUrlMax = 2048;
constexpr std::size_t kKeyPrefixMax = 64;
constexpr std::size_t kControlPrefixMax = 200;
constexpr std::size_t kSecretMin = 32;
constexpr std::size_t kSecretMax = 256;
constexpr std::size_t kGrpcServiceMax = 127;

}  // namespace

Result<std::string> parse_any_text(std::string_view text) {
    return std::string(text);
}

Result<std::string> parse_optional_node_name(std::string_view text) {
    return text.empty() ? Result<std::string>(std::string()) : parse_node_name(text);
}

Result<std::string> parse_access_log(std::string_view text) {
    if (text == "stdout" || text == "off") return std::string(text);
    if (text.find('/') != std::string_view::npos) return parse_file_path(text);
    return Error{in_quotes(text) + " is not \"stdout\", \"off\" or a file path that contains a '/'" +
                 did_you_mean(text, {"stdout", "off"})};
}

Result<std::string> parse_pem_path(std::string_view text) {
    return parse_file_path((text.find('/') == std::string_view::npos ? "./" : "") + std::string(text));
}

Result<std::string> parse_scheme(std::string_view text) {
    if (text == "http" || text == "https") return std::string(text);
    return Error{in_quotes(text) + " is not http or https"};
}

Result<std::string> parse_cookie_name(std::string_view text) {
    if (parse_header_name(text)) return std::string(text);
    return Error{"is not a cookie name; write the name without '=' and the value"};
}

Result<std::string> parse_key_header(std::string_view text) {
    Result<std::string> name = parse_header_name(text);
    if (!name) return name;
    if (is_framing_field(text) || iequals(text, "host")) {
        return Error{*name + " cannot carry an idempotency key: HTTP itself uses this header"};
    }
    return name;
}

Result<std::string> parse_keyed_method(std::string_view text) {
    if (text == "*")
        return Error{"'*' is not a method; list the methods that use idempotency keys (POST, PATCH, ...)"};
    return parse_method(text);
}

Result<std::string> parse_not_executed(std::string_view text) {
    std::vector<std::string> words{"4xx", "5xx"};
    words.insert(words.end(), grpc::kCodeNames.begin() + 1, grpc::kCodeNames.end());  // all but OK
    if (contains(words, text)) return std::string(text);

    std::string_view number = text;
    if (number.ends_with(kWithRetryAfter)) number.remove_suffix(kWithRetryAfter.size());
    const std::uint64_t status = parse_decimal(number).value_or(0);
    if (number.size() == 3 && status >= 300 && status <= 599) return std::string(text);
    return Error{in_quotes(text) +
                 " is not a status from 300 to 599, such a status with +retry-after, 4xx, 5xx, or the name "
                 "of a gRPC error code" +
                 did_you_mean(text, words)};
}

Result<std::string> parse_expected_status(std::string_view text) {
    if (text.size() == 3 && text[0] >= '2' && text[0] <= '5' && (text.ends_with("xx") || parse_decimal(text)))
        return std::string(text);
    return Error{in_quotes(text) + " is neither a status from 200 to 599 nor a class from 2xx to 5xx"};
}

// The URL is sent to clients in a header and in JSON, so characters that need escaping are refused.
Result<std::string> parse_policy_url(std::string_view text) {
    if (text.empty()) return std::string();  // the default
    const std::string_view rest = text.substr(std::min(text.find("://") + 3, text.size()));
    const bool visible = std::all_of(text.begin(), text.end(), [](char c) {
        return c > ' ' && c < 0x7f && std::string_view("\"<>\\^`{|}").find(c) == std::string_view::npos;
    });
    if (!(text.starts_with("https://") || text.starts_with("http://")) || rest.empty() || !visible ||
        text.size() > kPolicyUrlMax) {
        return Error{in_quotes(text) + " is not a URL (\"https://api.example/idempotency\")"};
    }
    return std::string(text);
}

Result<std::string> parse_key_prefix(std::string_view text) {
    const bool visible = std::all_of(text.begin(), text.end(), [](char c) { return c > ' ' && c < 0x7f; });
    if (!visible || text.size() > kKeyPrefixMax) {
        return Error{in_quotes(text) +
                     " is not a valid key prefix (up to 64 printable ASCII characters, no spaces)"};
    }
    return std::string(text);
}

// The limit is 127 bytes, because the gRPC health check encodes the name's length as a one-byte varint.
Result<std::string> parse_grpc_service(std::string_view text) {
    if (text.size() > kGrpcServiceMax) return Error{"is longer than 127 bytes"};
    return std::string(text);
}

Result<std::string> parse_secret(std::string_view text) {
    const std::size_t size = bare_secret(text).size();
    if (size >= kSecretMin && size <= kSecretMax) return std::string(text);
    return Error{"must have " + std::to_string(kSecretMin) + " to " + std::to_string(kSecretMax) +
                 " characters, and has " + std::to_string(size) +
                 "; generate one with `head -c 32 /dev/urandom | base64`"};
}

Result<std::string> parse_public_key(std::string_view text) {
    if (ed25519::is_public_key(text)) return std::string(text);
    return Error{"must be a public key, as printed by `outrider ctl rollout keygen`"};
}

Result<std::string> parse_control_prefix(std::string_view text) {
    if (!text.empty() && text.size() <= kControlPrefixMax) return std::string(text);
    return Error{"must have 1 to " + std::to_string(kControlPrefixMax) + " characters"};
}

}  // namespace outrider::config
