// Interprets and validates the target, framing and connection fields of a message head, after parser.cc has
// split the head into lines.
#include <algorithm>
#include <array>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/cgi_name.h"
#include "base/contains.h"
#include "base/http1/parser.h"
#include "base/http_syntax.h"

namespace outrider::http {

namespace {

constexpr bool is_hex_digit(char c) {
    return ascii_digit(c) || (ascii_lower(c) >= 'a' && ascii_lower(c) <= 'f');
}

// These bytes may appear in a host name: reg-name of RFC 3986 section 3.2.2, without the comma.
constexpr auto kRegName = [] {
    std::array<bool, 256> good{};
    for (const char c :
         std::string_view("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_~%!$&'()*+;="))
        good[static_cast<unsigned char>(c)] = true;
    return good;
}();

bool is_port_or_empty(std::string_view s) {
    if (s.size() > 5) return false;
    unsigned number = 0;
    for (const char c : s) {
        if (!ascii_digit(c)) return false;
        number = number * 10 + static_cast<unsigned>(c - '0');
    }
    return number <= 65535;
}

Method method_of(std::string_view text) {
    if (text == "GET") return Method::kGet;
    if (text == "POST") return Method::kPost;
    if (text == "HEAD") return Method::kHead;
    if (text == "PUT") return Method::kPut;
    if (text == "DELETE") return Method::kDelete;
    if (text == "OPTIONS") return Method::kOptions;
    if (text == "PATCH") return Method::kPatch;
    if (text == "TRACE") return Method::kTrace;
    if (text == "CONNECT") return Method::kConnect;
    return Method::kOther;
}

using FieldsByName = std::map<std::string, std::vector<FieldRef*>>;

// Returns the fields that a client or server may remove by listing them in Connection: all except Host.
FieldsByName removable_fields(const Head& head) {
    FieldsByName by_name;
    for (FieldRef& field : head.all()) {
        if (field.id != FieldId::kHost) by_name[cgi_name(head.name(field))].push_back(&field);
    }
    return by_name;
}

}  // namespace

bool is_host_and_port(std::string_view s) {
    if (s.empty()) return false;
    std::size_t end = 0;
    if (s.front() == '[') {
        end = s.find(']');
        if (end == std::string_view::npos || end < 3) return false;
        for (const char c : s.substr(1, end - 1)) {
            if (!is_hex_digit(c) && c != ':' && c != '.') return false;
        }
        ++end;
    } else {
        while (end < s.size() && kRegName[static_cast<unsigned char>(s[end])])
            ++end;
        for (std::size_t at = s.find('%'); at < end; at = s.find('%', at + 1)) {
            if (!(at + 2 < s.size() && is_hex_digit(s[at + 1]) && is_hex_digit(s[at + 2]))) return false;
        }
        if (end == 0) return false;
    }
    if (end == s.size()) return true;
    return s[end] == ':' && is_port_or_empty(s.substr(end + 1));
}

bool may_be_trailer(std::string_view name) {
    const std::string known = cgi_name(name);
    constexpr std::array<std::string_view, 3> kForbiddenPrefixes = {"if-", "proxy-", "accept"};
    constexpr std::array<std::string_view, 8> kForbiddenNames = {
        "authorization", "cache-control", "content-encoding", "content-range", "http2-settings",
        "max-forwards",  "range",         "set-cookie"};
    return field_id(known) == FieldId::kOther && !is_forwarding_field(known) &&
           std::none_of(kForbiddenPrefixes.begin(), kForbiddenPrefixes.end(),
                        [&](std::string_view begin) { return known.starts_with(begin); }) &&
           !contains(kForbiddenNames, known);
}

// read_fields() collects these facts in one pass over the fields.
struct Http1Parser::FieldFacts {
    const FieldRef* host = nullptr;
    const FieldRef* content_length = nullptr;
    const FieldRef* transfer_encoding = nullptr;
    FieldRef* upgrade = nullptr;
    const FieldRef* expect = nullptr;
    unsigned hosts = 0;
    unsigned content_lengths = 0;
    unsigned transfer_encodings = 0;
    bool connection = false;
};

void Http1Parser::point_head_at_scratch(Head& head) {
    head.bytes = base_;
    head.bytes_size = head_size_;
    head.fields = scratch_.fields.data();
    head.field_count = static_cast<std::uint32_t>(scratch_.fields.size());
    head.version_minor = parser_.http_minor;
}

bool Http1Parser::read_fields(Head& head, FieldFacts& facts) {
    for (FieldRef& f : head.all()) {
        if (f.name_size == 0) return reject(ParseError::kMalformed, "empty header name");
        std::string_view value = head.value(f);
        if (!value.empty() && (value.back() == ' ' || value.back() == '\t')) {
            value = trim_ows(value);
            f.value_size = static_cast<std::uint32_t>(value.size());
        }
        f.id = field_id(head.name(f));
        switch (f.id) {
            case FieldId::kOther:
                f.dropped = side_ == Side::kRequest && imitates_known_field(head.name(f));
                break;
            case FieldId::kProxy:
                f.dropped = side_ == Side::kRequest;
                break;
            case FieldId::kHost:
                facts.host = &f;
                ++facts.hosts;
                break;
            case FieldId::kContentLength:
                facts.content_length = &f;
                ++facts.content_lengths;
                f.dropped = true;
                break;
            case FieldId::kTransferEncoding:
                facts.transfer_encoding = &f;
                ++facts.transfer_encodings;
                f.dropped = true;
                break;
            case FieldId::kConnection:
                facts.connection = true;
                f.dropped = true;
                break;
            case FieldId::kUpgrade:
                facts.upgrade = &f;
                f.dropped = true;
                break;
            case FieldId::kKeepAlive:
            case FieldId::kProxyConnection:
            case FieldId::kTe:
                f.dropped = true;
                break;
            case FieldId::kExpect:
                facts.expect = &f;
                break;
            case FieldId::kTrailer:
                head.has_trailer_field = true;
                break;
            default:
                break;
        }
    }
    return true;
}

bool Http1Parser::read_transfer_coding(Head& head, const FieldFacts& facts) {
    if (facts.transfer_encodings == 0) return true;
    if (head.version_minor == 0) return reject(ParseError::kMalformed, "Transfer-Encoding in HTTP/1.0");
    if (facts.content_lengths != 0) {
        return reject(ParseError::kMalformed, "both Transfer-Encoding and Content-Length");
    }

    if (facts.transfer_encodings > 1) return reject(ParseError::kMalformed, "repeated Transfer-Encoding");
    const std::string_view value = head.value(*facts.transfer_encoding);
    if (iequals(value, "chunked")) {
        head.framing = Framing::kChunked;
        return true;
    }

    // If the first coding is unknown, as in "gzip" or "gzip, chunked", the error is "not implemented". Any
    // other value is malformed.
    const std::string_view first = value.substr(0, value.find(','));
    const bool unknown = is_token(first) && !iequals(first, "chunked") && !iequals(first, "identity");
    return reject(unknown ? ParseError::kUnknownCoding : ParseError::kMalformed,
                  "Transfer-Encoding other than exactly 'chunked'");
}

bool Http1Parser::read_content_length(Head& head, const FieldFacts& facts) {
    if (facts.content_lengths == 0) return true;
    if (facts.content_lengths > 1) return reject(ParseError::kMalformed, "repeated Content-Length");
    const auto length = parse_decimal(head.value(*facts.content_length));
    if (!length) return reject(ParseError::kMalformed, "Content-Length is not a number");
    head.content_length = *length;
    head.framing = *length == 0 ? Framing::kNone : Framing::kLength;
    return true;
}

void Http1Parser::read_connection(Head& head, const FieldFacts& facts) {
    if (head.has_trailer_field && head.framing != Framing::kChunked) {  // no trailers can follow
        for (FieldRef& f : head.all())
            f.dropped |= f.id == FieldId::kTrailer;
    }

    bool close = false;
    bool keep_alive = false;
    bool upgrade = false;

    // Any token of Connection other than close, keep-alive and upgrade names a field to drop. A head may hold
    // hundreds of thousands of tokens, so look the fields up in a map instead of scanning them for each
    // token.
    std::optional<FieldsByName> by_name;
    if (facts.connection) {
        for (const FieldRef& f : head.all()) {
            if (f.id != FieldId::kConnection) continue;
            for_each_list_element(head.value(f), [&](std::string_view token) {
                if (iequals(token, "close")) {
                    close = true;
                } else if (iequals(token, "keep-alive")) {
                    keep_alive = true;
                } else if (iequals(token, "upgrade")) {
                    upgrade = true;
                } else {
                    if (!by_name) by_name = removable_fields(head);
                    if (const auto named = by_name->extract(cgi_name(token))) {
                        for (FieldRef* line : named.mapped())
                            line->dropped = true;
                    }
                }
            });
        }
    }

    head.keep_alive = !close && (head.version_minor == 1 || keep_alive);
    head.upgrade = upgrade && facts.upgrade != nullptr && head.version_minor == 1;
    if (!head.upgrade) return;

    // Ignore upgrades to HTTP/2 and to TLS, because requests inside the resulting tunnel would bypass all
    // routes. The h2c upgrade is obsolete anyway (RFC 9113 section 3.1). The TLS upgrade (RFC 2817) is
    // common: Apache HttpClient offers it with every GET.
    for (const FieldRef& f : head.all()) {
        if (f.id != FieldId::kUpgrade) continue;
        for_each_list_element(head.value(f), [&](std::string_view token) {
            if (iequals(token.substr(0, 2), "h2") || iequals(token.substr(0, 4), "TLS/"))
                head.upgrade = false;
        });
    }
}

bool Http1Parser::finish_request_head() {
    RequestHead& head = scratch_.request;
    head = RequestHead();
    point_head_at_scratch(head);
    head.method_size = static_cast<std::uint16_t>(text_begin_ - 1);
    head.method = method_of(head.method_text());
    head.target_begin = text_begin_;
    head.target_size = text_size_;
    if (!read_target(head)) return false;
    FieldFacts facts;
    if (!read_fields(head, facts)) return false;
    if (!read_transfer_coding(head, facts) || !read_content_length(head, facts)) return false;
    if (limits_->body_bytes_max != 0 && head.content_length > limits_->body_bytes_max) {
        return reject(ParseError::kBodyTooLarge, "body larger than the limit");
    }

    if (facts.hosts > 1) return reject(ParseError::kMalformed, "repeated Host");
    if (facts.hosts == 0 && head.version_minor == 1) return reject(ParseError::kMalformed, "missing Host");
    if (facts.host != nullptr) {
        if (limits_->check_host && !is_host_and_port(head.value(*facts.host)))
            return reject(ParseError::kMalformed, "invalid Host");
        if (!head.absolute_form) {
            head.authority_begin = facts.host->value_begin;
            head.authority_size = facts.host->value_size;
        }
    }

    read_connection(head, facts);
    head.expects_continue = facts.expect != nullptr && head.version_minor == 1 &&
                            iequals(head.value(*facts.expect), "100-continue");
    return true;
}

bool Http1Parser::read_target(RequestHead& head) {
    const std::string_view target = head.target();
    if (target.front() == '/') {  // origin-form
        head.path_begin = head.target_begin;
        head.path_total = head.target_size;
    } else if (target == "*") {  // OPTIONS only (RFC 9112 §3.2.4)
        if (head.method != Method::kOptions) return reject(ParseError::kMalformed, "'*' is for OPTIONS only");
        head.path_begin = head.target_begin;
        head.path_total = 1;
    } else if (head.method != Method::kConnect && !read_authority(head)) {
        return false;
    }

    const std::string_view all = head.path_and_query();
    head.path_size = static_cast<std::uint32_t>(std::min(all.find('?'), all.size()));

    // Reject raw non-ASCII bytes in the path, because routes match them only in percent-encoded form. They
    // are allowed in the query, because curl does not encode queries.
    const auto is_ascii = [](char c) { return static_cast<unsigned char>(c) <= 0x7F; };
    if (!std::all_of(all.begin(), all.begin() + head.path_size, is_ascii))
        return reject(ParseError::kMalformed, "non-ASCII byte in the path");
    return true;
}

// Reads a target in absolute form: http://authority[/path][?query] (RFC 9112 section 3.2.2).
bool Http1Parser::read_authority(RequestHead& head) {
    const std::string_view target = head.target();
    const std::size_t scheme = target.find("://");
    if (scheme == std::string_view::npos ||
        !(iequals(target.substr(0, scheme), "http") || iequals(target.substr(0, scheme), "https"))) {
        return reject(ParseError::kMalformed, "request target is neither a path nor an http URI");
    }

    const std::size_t begin = scheme + 3;
    const std::size_t end = std::min(target.find_first_of("/?", begin), target.size());
    if (!is_host_and_port(target.substr(begin, end - begin))) {
        return reject(ParseError::kMalformed, "invalid authority in the request target");
    }

    if (end < target.size() && target[end] == '?') {
        return reject(ParseError::kMalformed, "absolute request target without a path");
    }

    head.absolute_form = true;
    head.authority_begin = head.target_begin + static_cast<std::uint32_t>(begin);
    head.authority_size = static_cast<std::uint32_t>(end - begin);
    head.path_begin = head.target_begin + static_cast<std::uint32_t>(end);
    head.path_total = head.target_size - static_cast<std::uint32_t>(end);
    return true;
}

bool Http1Parser::finish_response_head() {
    ResponseHead& head = scratch_.response;
    head = ResponseHead();
    point_head_at_scratch(head);
    const std::string_view bytes(head.bytes, head.bytes_size);

    // The line must begin like "HTTP/1.1 200", followed by a space or the line's end (RFC 9112 section 4).
    if (bytes.size() < 14 || bytes.substr(0, 7) != "HTTP/1." || bytes[8] != ' ' ||
        (bytes[12] != ' ' && bytes[12] != '\r')) {
        return reject(ParseError::kMalformed, "malformed status line");
    }

    if (parser_.http_major != 1 || parser_.http_minor > 1) {
        return reject(ParseError::kVersion, "unsupported HTTP version");
    }

    head.status = parser_.status_code;
    if (head.status < 100 || head.status > 999) return reject(ParseError::kMalformed, "status out of range");
    head.reason_begin = text_begin_;
    head.reason_size = text_size_;
    if (!is_field_text(head.reason()))
        return reject(ParseError::kMalformed, "control character in the reason phrase");
    FieldFacts facts;
    if (!read_fields(head, facts)) return false;
    if (!read_transfer_coding(head, facts) || !read_content_length(head, facts)) return false;
    read_connection(head, facts);
    if (response_to_head_ || is_bodiless_status(head.status)) {
        // In a response to HEAD or a 304, Content-Length says how long the body of a GET would be, so forward
        // the header. A 1xx or 204 response must not have it (RFC 9110 section 8.6).
        if (facts.content_length != nullptr && head.status >= 200 && head.status != 204) {
            head.fields[facts.content_length - head.fields].dropped = false;
        }
        // Do not reuse the connection if a body was announced. Some upstreams send that body anyway, and it
        // would be read as the next response.
        if (head.framing != Framing::kNone) head.keep_alive = false;
        head.framing = Framing::kNone;
    } else if (facts.content_lengths == 0 && facts.transfer_encodings == 0) {
        head.framing = Framing::kUntilClose;
        head.keep_alive = false;
    }
    return true;
}

}  // namespace outrider::http
