// Defines the values that have their own grammar inside a string. syntax.h parses and prints them.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/address.h"

namespace outrider::config {

// An address is also such a value. It is defined in base/, because code that has no config uses it too.
using outrider::HostPort;
using outrider::to_string;

// The address of one control-plane node. `https` is true if the file wrote an https:// URL, as etcd's users
// do. The rules then require TLS.
struct ControlEndpoint : HostPort {
    bool https = false;
    friend bool operator==(const ControlEndpoint&, const ControlEndpoint&) = default;
};
std::string to_string(const ControlEndpoint& endpoint);

// Names a part of a request, such as one header, by which requests are hashed, limited or told apart. Each
// setting accepts some of the kinds (syntax.h). filters/selector.h extracts the value from a request.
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

    // Holds NAME or POINTER, and is empty for the kinds that have neither.
    std::string name{};

    // Holds the N of kSegment. The first segment of a path is 1.
    std::uint32_t segment = 0;

    friend bool operator==(const Selector&, const Selector&) = default;
};

enum class DiscoverKind : std::uint8_t { kDns, kRegistry, kGossip, kKubernetes };

// Says where a cluster finds its endpoints, if the file does not list them.
struct Discover {
    DiscoverKind kind = DiscoverKind::kDns;

    // Holds the DNS name for kDns. For the other kinds it holds all text after the first colon.
    std::string name;

    std::uint16_t port = 0;  // dns only
    friend bool operator==(const Discover&, const Discover&) = default;
};

// Holds the parts of "SERVICE[.NAMESPACE]:PORT", which is the `name` of a Discover of kind kKubernetes.
struct ServicePort {
    std::string service;

    // Holds the Service's namespace. Empty means the namespace of this pod.
    std::string ns;

    // Exactly one of these two is set.
    std::string port_name;
    std::uint16_t port_number = 0;
};

// Holds the setting retry.on: the results of an attempt that allow a retry.
struct RetryOn {
    // The connection or stream ended before the response headers arrived.
    bool reset = true;

    // The route's per_try_timeout or the cluster's read_timeout passed.
    bool timeout = true;

    // The response has any status from 500 to 599.
    bool any_5xx = false;

    // The response has one of these statuses. They are from 400 to 599, sorted and distinct.
    std::vector<int> statuses{502, 503, 504};

    friend bool operator==(const RetryOn&, const RetryOn&) = default;
};

// Says where a Redis store is. redis_url.h has the grammar.
struct RedisUrl {
    // True if `hosts` are Sentinels, which know the address of the master.
    bool sentinel = false;

    std::vector<HostPort> hosts;  // 1 to 16

    // Names the master that the Sentinels watch. Empty without `sentinel`.
    std::string service;

    std::string user;
    std::string password;  // never printed
    std::uint32_t db = 0;
    bool tls = false;
    friend bool operator==(const RedisUrl&, const RedisUrl&) = default;
};

// Says who logs in where. A password that is meant for one login may be wrong for another one.
struct StoreLogin {
    std::string user{};
    std::string hosts{};  // with their ports
    std::string database{};
    friend bool operator==(const StoreLogin&, const StoreLogin&) = default;
};

// A connection string of libpq (postgres_url.h).
struct PostgresUrl {
    std::string text{};             // as written; never printed
    std::string without_secrets{};  // as keyword=value pairs

    // These two are passed to libpq, and are never printed. `parameters` has all keyword=value pairs except
    // the password.
    std::string parameters{};
    std::string password{};

    StoreLogin login{};

    // False for a list of hosts, and for a URL without a host, because PGHOST may then supply a list.
    bool has_one_host = false;

    friend bool operator==(const PostgresUrl&, const PostgresUrl&) = default;
};

// kHide writes "***" for secrets, for the values of header rules and header matches that carry credentials
// (credentials.h), and for the password in a store's URL.
enum class Secrets : std::uint8_t { kHide, kShow };

// Prints the URL with all ports and the database, even if they are the defaults. With kShow, the result
// parses to the same URL. With kHide, the password is "***".
std::string to_string(const RedisUrl& url, Secrets secrets);

// Returns url.text for kShow, and url.without_secrets for kHide.
std::string to_string(const PostgresUrl& url, Secrets secrets);

}  // namespace outrider::config
