#include "config/text/syntax.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <cmath>
#include <initializer_list>
#include <optional>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/http_syntax.h"
#include "base/secret.h"
#include "base/units.h"
#include "config/text/diagnostics.h"
#include "config/text/suggest.h"

namespace outrider::config {
namespace {

constexpr std::size_t kNameMax = 64;
constexpr std::size_t kNodeNameMax = 253;
constexpr std::size_t kHeaderNameMax = 256;
constexpr std::size_t kPathMax = 8192;
// The rest of PATH_MAX (4096) is left for the names of files in the directory.
constexpr std::size_t kDirectoryMax = 3072;
constexpr std::size_t kScopeNameMax = 256;
constexpr std::size_t kMemberNameMax = 256;
constexpr std::uint64_t kPathSegmentMax = 100;

bool has_control_byte(std::string_view text) {
    return std::any_of(text.begin(), text.end(), [](char c) {
        const auto byte = static_cast<unsigned char>(c);
        return byte < 0x20 || byte == 0x7f;
    });
}

Result<std::string> parse_limited_name(std::string_view text, std::size_t max) {
    const bool allowed = std::all_of(text.begin(), text.end(), [](char c) {
        return ascii_letter(c) || ascii_digit(c) || c == '_' || c == '.' || c == '-';
    });
    if (text.empty() || text.size() > max || !allowed) {
        return Error{in_quotes(text) + " is not a valid name (1 to " + std::to_string(max) +
                     " letters, digits, '_', '.' or '-')"};
    }
    return std::string(text);
}

// A config file may name only these methods, so that a misspelled method is caught. The list has IANA's
// methods and those of UPnP, Varnish and Vault. It omits CONNECT, because Outrider is not a forward proxy.
const std::vector<std::string>& known_methods() {
    static const std::vector<std::string> kMethods{"GET",
                                                   "HEAD",
                                                   "POST",
                                                   "PUT",
                                                   "DELETE",
                                                   "OPTIONS",
                                                   "PATCH",
                                                   "TRACE",
                                                   "ACL",
                                                   "BIND",
                                                   "CHECKOUT",
                                                   "COPY",
                                                   "LINK",
                                                   "LOCK",
                                                   "M-SEARCH",
                                                   "MERGE",
                                                   "MKACTIVITY",
                                                   "MKCALENDAR",
                                                   "MKCOL",
                                                   "MOVE",
                                                   "NOTIFY",
                                                   "PROPFIND",
                                                   "PROPPATCH",
                                                   "PURGE",
                                                   "REBIND",
                                                   "REPORT",
                                                   "SEARCH",
                                                   "SUBSCRIBE",
                                                   "UNBIND",
                                                   "UNLINK",
                                                   "UNLOCK",
                                                   "UNSUBSCRIBE",
                                                   "QUERY",
                                                   "LABEL",
                                                   "UPDATE",
                                                   "UNCHECKOUT",
                                                   "MKWORKSPACE",
                                                   "VERSION-CONTROL",
                                                   "BASELINE-CONTROL",
                                                   "ORDERPATCH",
                                                   "MKREDIRECTREF",
                                                   "UPDATEREDIRECTREF",
                                                   "BAN",
                                                   "LIST"};
    return kMethods;
}

bool is_query_name(std::string_view name) {
    return !name.empty() && !has_control_byte(name) && name.find_first_of(" &=#") == std::string_view::npos;
}

// Checks the grammar of RFC 6901 section 3. The empty pointer is refused, because it names the whole body.
bool is_json_pointer(std::string_view text) {
    for (std::size_t at = text.find('~'); at != std::string_view::npos; at = text.find('~', at + 1)) {
        if (text.substr(at, 2) != "~0" && text.substr(at, 2) != "~1") return false;
    }
    return text.starts_with('/') && !has_control_byte(text);
}

std::optional<Selector> parse_any_selector(std::string_view text) {
    using enum Selector::Kind;
    for (const Selector::Kind kind : {kPath, kSource, kCaller, kCredentials}) {
        if (text == to_string(Selector{kind})) return Selector{kind};
    }

    const std::size_t colon = text.find(':');
    if (colon == std::string_view::npos) return std::nullopt;
    const std::string_view word = text.substr(0, colon);
    const std::string name(text.substr(colon + 1));
    if (word == "header" && http::is_token(name)) return Selector{kHeader, name};
    if (word == "cookie" && http::is_token(name)) return Selector{kCookie, name};
    if (word == "query" && is_query_name(name)) return Selector{kQuery, name};
    if (word == "json" && is_json_pointer(name)) return Selector{kJson, name};

    const auto segment = parse_decimal(name);
    if (word == "path" && segment && *segment >= 1 && *segment <= kPathSegmentMax)
        return Selector{.kind = kSegment, .segment = static_cast<std::uint32_t>(*segment)};
    return std::nullopt;
}

std::optional<Selector> parse_selector(std::string_view text,
                                       std::initializer_list<Selector::Kind> accepted) {
    std::optional<Selector> selector = parse_any_selector(text);
    if (selector && !contains(accepted, selector->kind)) return std::nullopt;
    return selector;
}

// These headers describe the connection or the message framing (RFC 9110 section 7.6.1 and RFC 9112 section
// 6). Outrider manages them itself.
constexpr std::array<std::string_view, 8> kFramingFields{
    "connection", "content-length", "keep-alive",        "proxy-connection",
    "te",         "trailer",        "transfer-encoding", "upgrade"};

}  // namespace

Result<std::string> parse_name(std::string_view text) {
    return parse_limited_name(text, kNameMax);
}

Result<std::string> parse_node_name(std::string_view text) {
    return parse_limited_name(text, kNodeNameMax);
}

Result<std::string> parse_header_value(std::string_view text) {
    // A value often ends with a secret, as in "Bearer ${TOKEN}", and such a variable may include a trailing
    // newline.
    text = bare_secret(text);
    if (!http::is_field_text(text)) {
        return Error{"a header value cannot contain control characters or line breaks"};
    }
    if (trim_ows(text).size() != text.size()) {
        return Error{"a header value cannot begin or end with white space"};
    }
    if (text.size() > kPathMax) return Error{"a header value cannot be longer than 8 KiB"};
    return std::string(text);
}

Result<std::string> parse_header_name(std::string_view text) {
    if (!http::is_token(text) || text.size() > kHeaderNameMax) {
        return Error{in_quotes(text) + " is not a header name (letters, digits and !#$%&'*+-.^_`|~)"};
    }
    return std::string(text);
}

bool is_framing_field(std::string_view name) {
    return contains(kFramingFields, to_lower(name));
}

Result<std::string> parse_rule_header(std::string_view text) {
    Result<std::string> name = parse_header_name(text);
    if (!name) return name;
    if (iequals(text, "host")) {
        return Error{
            "Host cannot be changed by header rules; use rewrite = { host = \"...\" }, or host in a health "
            "check"};
    }
    if (is_framing_field(text)) {
        return Error{
            *name +
            " is a framing or hop-by-hop header that Outrider manages itself; header rules cannot change it"};
    }
    return name;
}

Result<std::string> parse_method(std::string_view text) {
    const auto& known = known_methods();
    if (contains(known, text)) return std::string(text);
    if (text == "CONNECT") return Error{"CONNECT is not supported"};
    return Error{in_quotes(text) + " is not a known HTTP method" + did_you_mean(text, known)};
}

Result<std::string> parse_path(std::string_view text) {
    if (text.empty() || text.front() != '/') return Error{in_quotes(text) + " must begin with '/'"};
    if (text.size() > kPathMax) return Error{"a path cannot be longer than 8 KiB"};
    for (const char c : text) {
        if (c == '?' || c == '#') {
            return Error{in_quotes(text) + " must be a path only, without '" + std::string(1, c) + "'"};
        }
        // char is signed, so bytes above 0x7f compare below ' '.
        if (c <= ' ' || c >= 0x7f) {
            return Error{in_quotes(text) +
                         " has a character that must be percent-encoded in a path (space: %20)"};
        }
    }
    return std::string(text);
}

Result<std::string> parse_json_pointer(std::string_view text) {
    if (is_json_pointer(text)) return std::string(text);
    return Error{in_quotes(text) + " is not a JSON pointer, such as \"/instances\""};
}

Result<std::string> parse_member_name(std::string_view text) {
    if (!text.empty() && text.size() <= kMemberNameMax && text.front() != '/') return std::string(text);
    return Error{in_quotes(text) + " is not a JSON member name, such as \"index\""};
}

Result<std::string> parse_path_and_query(std::string_view text) {
    const std::size_t mark = std::min(text.find('?'), text.size());
    if (Result<std::string> path = parse_path(text.substr(0, mark)); !path) return path;

    const std::string_view query = text.substr(mark);
    // The messages do not quote the query, which may carry a token.
    if (query.size() > kPathMax) return Error{"a query cannot be longer than 8 KiB"};
    if (std::any_of(query.begin(), query.end(), [](char c) { return c <= ' ' || c >= 0x7f || c == '#'; }))
        return Error{"the query has a character that must be percent-encoded (space: %20, '#': %23)"};
    return std::string(text);
}

Result<std::string> parse_file_path(std::string_view text) {
    if (text.find('/') == std::string_view::npos || text.back() == '/' || has_control_byte(text)) {
        return Error{in_quotes(text) +
                     " is not a file path (it must contain a '/' and must not end with one)"};
    }
    return std::string(text);
}

Result<std::string> parse_directory(std::string_view text) {
    if (text.find('/') == std::string_view::npos || has_control_byte(text) || text.size() > kDirectoryMax) {
        return Error{in_quotes(text) +
                     " is not a directory path (it must contain a '/': \"./keys\", \"/var/lib/keys\")"};
    }
    while (text.size() > 1 && text.back() == '/')
        text.remove_suffix(1);
    return std::string(text);
}

Result<Selector> parse_hash_key(std::string_view text) {
    using enum Selector::Kind;
    if (auto key = parse_selector(text, {kHeader, kQuery, kCookie, kPath, kSegment, kSource, kCaller}))
        return *key;
    return Error{in_quotes(text) +
                 " is not a hash key (header:NAME, query:NAME, cookie:NAME, path, path:N with N from 1 to "
                 "100, caller, or source)"};
}

Result<Selector> parse_ranges_key(std::string_view text) {
    using enum Selector::Kind;
    if (auto key = parse_selector(text, {kHeader, kQuery, kSegment})) return *key;
    return Error{in_quotes(text) +
                 " is not a shard key (header:NAME, query:NAME, or path:N with N from 1 to 100)"};
}

Result<Selector> parse_rate_key(std::string_view text) {
    using enum Selector::Kind;
    if (auto key = parse_selector(text, {kHeader, kSource, kCaller})) return *key;
    return Error{in_quotes(text) + " is not a rate limit key (header:NAME, caller or source)"};
}

Result<Selector> parse_scope_entry(std::string_view text) {
    using enum Selector::Kind;
    const auto entry = parse_selector(text, {kCredentials, kHeader, kQuery, kSource, kCaller});
    if (!entry || entry->name.size() > kScopeNameMax) {
        return Error{in_quotes(text) +
                     " does not identify a caller (credentials, caller, header:NAME, query:NAME or source)" +
                     (text.starts_with("cookie:") ? "; for a cookie, use the `cookies` setting" : "")};
    }
    if (entry->kind == kHeader && is_framing_field(entry->name))
        return Error{entry->name + " cannot identify a caller: it is a framing or hop-by-hop header"};
    return *entry;
}

Result<Selector> parse_key_part(std::string_view text) {
    using enum Selector::Kind;
    const auto part = parse_selector(text, {kHeader, kQuery, kJson});
    if (!part || part->name.size() > kScopeNameMax) {
        return Error{in_quotes(text) +
                     " is not a valid location for an idempotency key (header:NAME, query:NAME, or json: and "
                     "a JSON pointer such as json:/data/id)"};
    }
    if (part->kind != kHeader) return *part;
    const Result<std::string> name = parse_key_header(part->name);
    if (!name) return name.error();
    return *part;
}

// Never change these spellings, because they are hashed into the IDs of idempotency keys. After a change, a
// retry would not find its stored key, and the request would be executed twice.
std::string to_string(const Selector& selector) {
    using enum Selector::Kind;
    switch (selector.kind) {
        case kHeader:
            return "header:" + selector.name;
        case kQuery:
            return "query:" + selector.name;
        case kCookie:
            return "cookie:" + selector.name;
        case kPath:
            return "path";
        case kSegment:
            return "path:" + std::to_string(selector.segment);
        case kCaller:
            return "caller";
        case kCredentials:
            return "credentials";
        case kJson:
            return "json:" + selector.name;
        case kSource:
            break;
    }
    return "source";
}

bool is_wildcard(std::string_view host) {
    return host == "0.0.0.0" || host == "::";
}

bool is_loopback(std::string_view host) {
    return host == "localhost" || host == "::1" || (host.starts_with("127.") && is_ip_literal(host));
}

bool is_local_destination(std::string_view host) {
    return is_unix_socket(host) || is_loopback(host) || is_wildcard(host);
}

bool accepts_remote_clients(std::string_view host) {
    return !is_unix_socket(host) && !is_loopback(host);
}

Result<ServicePort> parse_service_port(std::string_view text) {
    // In Kubernetes, the name of a Service, a namespace or a port is an RFC 1123 label. Such a label needs no
    // escaping in a URL.
    const auto is_label = [](std::string_view label) {
        return !label.empty() && label.size() <= 63 && label.front() != '-' && label.back() != '-' &&
               label.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-") == std::string_view::npos;
    };

    const std::size_t colon = text.find(':');
    if (colon == std::string_view::npos || colon + 1 == text.size())
        return Error{in_quotes(text) +
                     " is missing a port; add the name of a port of the Service, as in ledger:http"};
    const std::string_view host = text.substr(0, colon);
    const std::string_view port = text.substr(colon + 1);

    const std::size_t dot = host.find('.');
    ServicePort out;
    out.service = host.substr(0, dot);
    if (dot != std::string_view::npos) out.ns = host.substr(dot + 1);
    if (!is_label(out.service) || (dot != std::string_view::npos && !is_label(out.ns))) {
        return Error{in_quotes(host) +
                     " is not a Service; write SERVICE or SERVICE.NAMESPACE, in lower case and without .svc"};
    }

    if (port.find_first_not_of("0123456789") == std::string_view::npos) {
        // The host is a placeholder, because only the port is wanted.
        const Result<HostPort> numbered = parse_host_port("a:" + std::string(port));
        if (numbered) out.port_number = numbered->port;
    } else if (is_label(port)) {
        out.port_name = port;
    }
    if (out.port_number == 0 && out.port_name.empty())
        return Error{in_quotes(port) +
                     " is not a port; write its name in lower case, or a number from 1 to 65535"};
    return out;
}

Result<Discover> parse_discover(std::string_view text) {
    std::string_view rest = text;
    const std::string_view kind = take_until(rest, ':');
    if (kind == "dns") {
        Result<HostPort> where = parse_host_port(rest);
        if (!where) return where.error();
        if (is_ip_literal(where->host)) {
            return Error{in_quotes(rest) + " is an address, not a DNS name; list it under endpoints"};
        }
        return Discover{DiscoverKind::kDns, where->host, where->port};
    }
    if (kind == "registry" || kind == "gossip") {
        Result<std::string> service = parse_name(rest);
        if (!service) return service.error();
        return Discover{.kind = kind == "gossip" ? DiscoverKind::kGossip : DiscoverKind::kRegistry,
                        .name = *service};
    }
    if (kind == "kubernetes") {
        if (const Result<ServicePort> target = parse_service_port(rest); !target) return target.error();
        return Discover{.kind = DiscoverKind::kKubernetes, .name = std::string(rest)};
    }
    return Error{in_quotes(text) +
                 " is not a valid discovery source (dns:NAME:PORT, registry:SERVICE, gossip:SERVICE or "
                 "kubernetes:SERVICE[.NAMESPACE]:PORT)"};
}

std::string to_string(const Discover& discover) {
    if (discover.kind == DiscoverKind::kRegistry) return "registry:" + discover.name;
    if (discover.kind == DiscoverKind::kGossip) return "gossip:" + discover.name;
    if (discover.kind == DiscoverKind::kKubernetes) return "kubernetes:" + discover.name;
    return "dns:" + discover.name + ":" + std::to_string(discover.port);
}

Result<std::string> parse_retry_condition(std::string_view text) {
    static const std::vector<std::string> kWords{"connect", "reset", "timeout", "5xx"};
    if (contains(kWords, text)) return std::string(text);
    const bool status = text.size() == 3 && (text[0] == '4' || text[0] == '5') && ascii_digit(text[1]) &&
                        ascii_digit(text[2]);
    if (status) return std::string(text);
    return Error{in_quotes(text) + " is not reset, timeout, 5xx or a status from 400 to 599" +
                 did_you_mean(text, kWords)};
}

RetryOn retry_on(const std::vector<std::string>& conditions) {
    RetryOn on{.reset = false, .timeout = false, .any_5xx = false, .statuses = {}};
    for (const std::string& condition : conditions) {
        if (condition == "reset") {
            on.reset = true;
        } else if (condition == "timeout") {
            on.timeout = true;
        } else if (condition == "5xx") {
            on.any_5xx = true;
        } else if (const auto status = parse_decimal(condition)) {
            on.statuses.push_back(static_cast<int>(*status));
        }
    }

    std::sort(on.statuses.begin(), on.statuses.end());
    on.statuses.erase(std::unique(on.statuses.begin(), on.statuses.end()), on.statuses.end());
    return on;
}

std::vector<std::string> conditions_of(const RetryOn& on) {
    std::vector<std::string> out;
    if (on.reset) out.emplace_back("reset");
    if (on.timeout) out.emplace_back("timeout");
    if (on.any_5xx) out.emplace_back("5xx");
    for (const int status : on.statuses)
        out.push_back(std::to_string(status));
    return out;
}

std::string number_text(double value) {
    char buffer[32];
    // Plain notation has at most 16 digits before the point, so it fits the buffer.
    const bool plain = value == 0 || (std::fabs(value) >= 1e-3 && std::fabs(value) < 1e16);
    const auto end =
        plain ? std::to_chars(std::begin(buffer), std::end(buffer), value, std::chars_format::fixed)
              : std::to_chars(std::begin(buffer), std::end(buffer), value);
    return {std::begin(buffer), end.ptr};
}

}  // namespace outrider::config
