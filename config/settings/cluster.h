// Declares [[cluster]] and its tables. A cluster is a named set of upstream servers, its endpoints. The
// describe() in cluster.cc documents the members (config/text/fields.h).
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/policy_kinds.h"
#include "config/settings/tls.h"
#include "config/text/fields.h"
#include "config/text/syntax.h"

namespace outrider::config {

// Never reorder the values: their numbers identify a shared health check in gossip.
enum class HealthKind : std::uint8_t { kHttp, kTcp, kGrpc };

// Says which sidecars run the health checks: each for itself, or one that gossip chooses for the service.
enum class Prober : std::uint8_t { kAll, kShared };

// Holds [cluster.health]. The main thread runs these active checks for all workers.
struct HealthSettings {
    HealthKind kind = HealthKind::kHttp;
    std::string path = "/";
    std::string host;
    std::string service{};

    // With 0, a check goes to the endpoint's own port.
    std::uint32_t port = 0;

    std::vector<std::pair<std::string, std::string>> headers{};
    std::vector<std::string> expect_status{"2xx"};
    std::string expect_body{};
    Duration interval = 2s;
    Duration timeout = 4500ms;  // see default_check_timeout()
    std::uint32_t unhealthy_after = 3;
    std::uint32_t healthy_after = 2;
    Prober prober = Prober::kAll;
    friend bool operator==(const HealthSettings&, const HealthSettings&) = default;
};

void describe(FieldVisitor& v, HealthSettings& s);

// Holds [cluster.outlier], which ejects an endpoint after real requests to it have failed.
struct OutlierSettings {
    std::uint32_t consecutive_failures = 5;
    Duration ejection = 30s;
    std::uint32_t max_ejected_percent = 50;
    friend bool operator==(const OutlierSettings&, const OutlierSettings&) = default;
};

void describe(FieldVisitor& v, OutlierSettings& s);

// Holds [cluster.limits]. A maximum of 0 means no limit.
struct LimitSettings {
    std::uint32_t max_connections = 0;
    std::uint32_t max_pending = 1024;
    std::uint32_t max_requests = 0;
    Duration hold = 5s;
    friend bool operator==(const LimitSettings&, const LimitSettings&) = default;
};

void describe(FieldVisitor& v, LimitSettings& s);

// Holds [cluster.pipelining], which turns on HTTP/1.1 pipelining. The numbers apply to each pair of a worker
// and an endpoint.
struct PipeliningSettings {
    std::uint32_t connections = 2;
    std::uint32_t depth = 64;
    Duration stall_timeout = 1s;
    bool trust_order = false;
    friend bool operator==(const PipeliningSettings&, const PipeliningSettings&) = default;
};

void describe(FieldVisitor& v, PipeliningSettings& s);

// Never reorder the values: their numbers identify a shared health check in gossip.
enum class Protocol : std::uint8_t { kHttp1, kHttp2 };

// Says whether different client connections may use the same upstream connection.
enum class Reuse : std::uint8_t {
    kAuto,  // see Http1Pool and Http2Pool
    kAlways,
};

inline constexpr std::size_t kEndpointsMax = 4096;  // listed or discovered

struct ClusterSettings {
    std::string name;
    std::vector<HostPort> endpoints;
    std::optional<Discover> discover;
    BalancerKind balance = BalancerKind::kLeastRequest;
    std::optional<Selector> hash_key;
    Duration connect_timeout = 2s;
    std::optional<Duration> read_timeout;

    // This default does not apply to gRPC calls. It is no key: only a generated cluster has another one.
    Duration default_read_timeout = 5min;

    Duration idle_timeout = 55s;
    std::optional<HealthSettings> health;
    std::optional<OutlierSettings> outlier;
    LimitSettings limits;
    std::optional<PipeliningSettings> pipelining;
    Protocol protocol = Protocol::kHttp1;
    Reuse reuse = Reuse::kAuto;
    std::uint32_t panic_percent = 0;
    tls::Mode tls = tls::Mode::kOff;  // never kOptional
    std::string server_name{};
    std::string ca{};  // a path

    Duration read_timeout_or_default() const { return read_timeout.value_or(default_read_timeout); }

    friend bool operator==(const ClusterSettings&, const ClusterSettings&) = default;
};

void describe(FieldVisitor& v, ClusterSettings& s);

}  // namespace outrider::config
