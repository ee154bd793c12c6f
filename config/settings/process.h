// Declares the process-wide tables: [node], [runtime], [admin], [log], [drain] and [trace]. The describe() in
// process.cc documents the members (config/text/fields.h).
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "config/text/fields.h"
#include "config/text/syntax.h"

namespace outrider::config {

struct NodeSettings {
    std::string name;
    std::string service;
    std::string address = "127.0.0.1";
    std::string zone;
    std::string state{};
    friend bool operator==(const NodeSettings&, const NodeSettings&) = default;
};

void describe(FieldVisitor& v, NodeSettings& s);

inline constexpr unsigned kWorkersMax = 256;

struct RuntimeSettings {
    // May be 0, for the default. worker_count() in config/resources.h gives the real number.
    unsigned workers = 0;

    std::uint32_t max_connections = 20000;
    friend bool operator==(const RuntimeSettings&, const RuntimeSettings&) = default;
};

void describe(FieldVisitor& v, RuntimeSettings& s);

struct AdminSettings {
    HostPort listen{"127.0.0.1", 9901};
    std::optional<HostPort> status_listen;
    friend bool operator==(const AdminSettings&, const AdminSettings&) = default;
};

void describe(FieldVisitor& v, AdminSettings& s);

enum class AccessFormat : std::uint8_t { kText, kJson };

struct LogSettings {
    std::string level = "info";
    std::string access = "stdout";
    AccessFormat access_format = AccessFormat::kText;
    bool queries = false;
    friend bool operator==(const LogSettings&, const LogSettings&) = default;
};

inline constexpr Choice<std::string_view> kLogLevels[] = {{"trace", "trace"}, {"debug", "debug"},
                                                          {"info", "info"},   {"warning", "warning"},
                                                          {"error", "error"}, {"off", "off"}};

void describe(FieldVisitor& v, LogSettings& s);

struct DrainSettings {
    Duration delay = 5s;
    Duration timeout = 25s;
    friend bool operator==(const DrainSettings&, const DrainSettings&) = default;
};

void describe(FieldVisitor& v, DrainSettings& s);

struct TraceSettings {
    HostPort endpoint;
    double sample = 0.01;
    friend bool operator==(const TraceSettings&, const TraceSettings&) = default;
};

void describe(FieldVisitor& v, TraceSettings& s);

}  // namespace outrider::config
