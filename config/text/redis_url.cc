#include "config/text/redis_url.h"

#include <algorithm>
#include <utility>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/hex.h"
#include "base/secret.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

constexpr std::uint16_t kRedisPort = 6379;
constexpr std::uint16_t kSentinelPort = 26379;
constexpr std::uint64_t kDatabaseMax = 2147483647;  // Redis uses an int
constexpr const char* kHiddenPassword = "***";

std::string scheme_of(const RedisUrl& url) {
    return std::string(url.tls ? "rediss" : "redis") + (url.sentinel ? "-sentinel://" : "://");
}

Result<std::string> decode_userinfo(std::string_view text) {
    const std::optional<std::string> out = percent_decoded(text);
    if (!out) {
        return Error{
            "the user or password has a '%' without two hexadecimal digits; a '%' itself is written %25"};
    }
    if (std::ranges::any_of(*out, [](unsigned char byte) { return byte < 0x20 || byte == 0x7f; }))
        return Error{"the user or password has a control character"};
    return *out;
}

// Reads "user:password" or ":password".
Result<void> read_credentials(std::string_view text, RedisUrl& out) {
    if (text.find_first_of("@/?#[]") != std::string_view::npos) {
        return Error{
            "the text before the last '@' has a character that must be percent-encoded in a user or password "
            "('@' is %40, '/' is %2F, '?' is %3F, '#' is %23)"};
    }
    const std::size_t colon = text.find(':');
    if (colon == std::string_view::npos) {
        return Error{
            "there is a user without a password; write user:password@, or :password@ without a user"};
    }

    Result<std::string> user = decode_userinfo(text.substr(0, colon));
    if (!user) return user.error();
    Result<std::string> password = decode_userinfo(text.substr(colon + 1));
    if (!password) return password.error();
    if (password->empty())
        return Error{"the password before the '@' is empty; if there is no password, omit the '@' too"};

    out.user = std::move(*user);
    out.password = std::move(*password);
    return {};
}

// Reads the comma-separated hosts.
Result<void> read_hosts(std::string_view text, RedisUrl& out) {
    const std::uint16_t port = out.sentinel ? kSentinelPort : kRedisPort;
    const bool listed = out.sentinel || text.find(',') != std::string_view::npos;
    const std::string noun = out.sentinel ? "sentinel" : "node";
    while (true) {
        const std::size_t comma = text.find(',');
        const std::string which = noun + " " + std::to_string(out.hosts.size() + 1);
        const Result<HostPort> host = parse_host_port_or(text.substr(0, comma), port);
        if (!host) {
            return Error{"the host" + (listed ? " of " + which : "") +
                         " is not an IPv4 address, an IPv6 address in brackets or a DNS name, with or "
                         "without :port (1 to 65535)"};
        }
        if (contains(out.hosts, *host)) return Error{which + " is listed twice"};
        if (out.hosts.size() == kRedisHostsMax)
            return Error{"there are more than " + std::to_string(kRedisHostsMax) + " " + noun + "s"};

        out.hosts.push_back(*host);
        if (comma == std::string_view::npos) return {};
        text.remove_prefix(comma + 1);
    }
}

Result<void> read_database(std::string_view text, RedisUrl& out) {
    const auto number = parse_decimal(text);
    if (!number || *number > kDatabaseMax) {
        return Error{"the database at the end of the URL is not a number from 0 to " +
                     std::to_string(kDatabaseMax)};
    }
    out.db = static_cast<std::uint32_t>(*number);
    return {};
}

// Reads the text after the hosts, without its first '/'.
Result<void> read_path(std::string_view text, RedisUrl& out) {
    if (!out.sentinel) return text.empty() ? Result<void>() : read_database(text, out);
    const std::size_t slash = text.find('/');
    const Result<std::string> service = parse_name(text.substr(0, slash));
    if (!service) {
        return Error{
            "the Sentinel master name is missing or invalid: redis-sentinel://host1,host2/NAME (1 to 64 "
            "letters, digits, '_', '.' or '-')"};
    }
    out.service = *service;
    return slash == std::string_view::npos ? Result<void>() : read_database(text.substr(slash + 1), out);
}

}  // namespace

Result<RedisUrl> parse_redis_url(std::string_view text) {
    const std::string bare = bare_url(text);
    text = bare;
    RedisUrl out;
    if (text.size() > kRedisUrlMax) return Error{"the URL is longer than 4 KiB"};
    if (std::any_of(text.begin(), text.end(), [](char c) { return c <= ' ' || c >= 0x7f; })) {
        return Error{"the URL has a character that must be percent-encoded (a space is %20)"};
    }

    out.tls = text.starts_with("rediss");
    out.sentinel = text.starts_with(out.tls ? "rediss-" : "redis-");
    const std::string scheme = scheme_of(out);
    if (!text.starts_with(scheme)) {
        return Error{
            "is not the URL of a Redis (redis://[user:password@]host[:6379][/db] or "
            "redis-sentinel://[user:password@]host1,host2/master[/db]; with TLS rediss:// or "
            "rediss-sentinel://)"};
    }
    text.remove_prefix(scheme.size());

    if (const std::size_t at = text.rfind('@'); at != std::string_view::npos) {
        if (Result<void> read = read_credentials(text.substr(0, at), out); !read) return read.error();
        text.remove_prefix(at + 1);
    }
    if (text.find_first_of("?#") != std::string_view::npos) {
        return Error{
            "the URL contains '?' or '#', but a query or fragment is not supported (in a password, write %3F "
            "or %23)"};
    }

    if (Result<void> read = read_hosts(take_until(text, '/'), out); !read) return read.error();
    if (Result<void> read = read_path(text, out); !read) return read.error();
    return out;
}

StoreLogin login_of(const RedisUrl& url) {
    std::vector<std::string> hosts;
    for (const HostPort& host : url.hosts)
        hosts.push_back(config::to_string(host));
    std::ranges::sort(hosts);
    return {.user = url.user == "default" ? "" : url.user,
            .hosts = joined(hosts, ","),
            .database = url.service + "/" + std::to_string(url.db)};
}

std::string to_string(const RedisUrl& url, Secrets secrets) {
    std::string out = scheme_of(url);
    if (!url.password.empty()) {
        out += percent_encoded(url.user) + ":" +
               (secrets == Secrets::kHide ? kHiddenPassword : percent_encoded(url.password)) + "@";
    }
    for (std::size_t i = 0; i < url.hosts.size(); ++i)
        out += (i > 0 ? "," : "") + config::to_string(url.hosts[i]);
    if (url.sentinel) out += "/" + url.service;
    return out + "/" + std::to_string(url.db);
}

}  // namespace outrider::config
