// Defines the values that have their own grammar inside a string. syntax.h parses and prints them.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace outrider::config {

// Holds a numeric or named host with a port. IPv6 hosts are written "[::1]:8080" and stored without brackets.
// For a Unix socket the host is "unix:/path" and the port is 0.
struct HostPort {
    std::string host;
    std::uint16_t port = 0;
    friend bool operator==(const HostPort&, const HostPort&) = default;
};
std::string to_string(const HostPort& address);

// A node of the quorum. etcd's users write it as a URL, whose scheme may demand TLS.
struct QuorumEndpoint : HostPort {
    bool https = false;
    friend bool operator==(const QuorumEndpoint&, const QuorumEndpoint&) = default;
};
std::string to_string(const QuorumEndpoint& endpoint);

// Names a value of a request. Each setting accepts some of the kinds (syntax.h). filters/selector.h reads it.
struct Selector {
    enum class Kind : std::uint8_t {
        kHeader,       // "header:NAME"
        kQuery,        // "query:NAME"
        kCookie,       // "cookie:NAME"
        kPath,         // "path"
        kSegment,      // "path:N"
        kSource,       // "source": the client's address
        kCaller,       // "caller": from its certificate
        kCredentials,  // "credentials": see credentials.h
        kJson,         // "json:POINTER": in the body
    };
    Kind kind = Kind::kSource;
    std::string name{};
    std::uint32_t segment = 0;  // 1 is the first
    friend bool operator==(const Selector&, const Selector&) = default;
};

enum class DiscoverKind : std::uint8_t { kDns, kRegistry, kGossip, kKubernetes };

struct Discover {
    DiscoverKind kind = DiscoverKind::kDns;
    std::string name;        // all between kind and `port`
    std::uint16_t port = 0;  // dns only
    friend bool operator==(const Discover&, const Discover&) = default;
};

// Holds the parts of "SERVICE[.NAMESPACE]:PORT", which is the `name` of a Discover of kind kKubernetes.
struct ServicePort {
    std::string service;
    std::string ns;  // empty: the pod's own
    // Exactly one of these two is set.
    std::string port_name;
    std::uint16_t port_number = 0;
};

// The failures that allow a retry (`on`): a set of outcomes of an attempt and of response statuses.
struct RetryOn {
    bool reset = true;     // "reset": closed or reset before the response's head
    bool timeout = true;   // "timeout": per_try_timeout or the cluster's read_timeout passed
    bool any_5xx = false;  // "5xx": every status from 500 to 599
    std::vector<int> statuses{502, 503, 504};  // "503": 400 to 599, sorted, each once
    friend bool operator==(const RetryOn&, const RetryOn&) = default;
};

// Says where a Redis store is. redis_url.h has the grammar.
struct RedisUrl {
    bool sentinel = false;
    std::vector<HostPort> hosts;  // 1 to 16
    std::string service;          // sentinel: the master's name
    std::string user;
    std::string password;  // never printed
    std::uint32_t db = 0;
    bool tls = false;
    friend bool operator==(const RedisUrl&, const RedisUrl&) = default;
};

// A connection string of libpq (postgres_url.h).
struct PostgresUrl {
    std::string text{};             // as written; never printed
    std::string without_secrets{};  // as keyword=value pairs
    // These two are for libpq, and are never printed. `parameters` has all pairs but the password.
    std::string parameters{};
    std::string password{};
    friend bool operator==(const PostgresUrl&, const PostgresUrl&) = default;
};

// kHide writes "***" for secrets, for the values of header rules and header matches that carry credentials
// (credentials.h), and for the password in a store's URL.
enum class Secrets : std::uint8_t { kHide, kShow };

// Spells out ports and database. kShow parses back to the same URL. kHide also parses.
std::string to_string(const RedisUrl& url, Secrets secrets);
std::string to_string(const PostgresUrl& url, Secrets secrets);

}  // namespace outrider::config
