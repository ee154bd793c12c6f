// The table of alert kinds. Each row says how the alert affects requests, the canary phase of a rollout, and
// `outrider check`. The alerts themselves are raised in proxy/admin/.
//
// Never change an alert's id: sidecars of different releases exchange the ids.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string_view>

#include "base/time.h"

namespace outrider {

// The worst harm comes last. The Prometheus rules select alerts by kHarmNames.
enum class Harm : std::uint8_t {
    kNone,
    kRefusals,  // any client can cause them
    kFailures,
    kHangs,
    kDuplicates,  // a payment can run twice
};
inline constexpr const char* kHarmNames[] = {"none", "refusals", "failures", "hangs", "duplicates"};

struct AlertRow {
    // The canary phase ignores alerts about files and operators, and evaluates the requests itself. Alerts
    // about the control plane are left out of the report, because a control plane that receives the report is
    // reachable again.
    enum class Trial : std::uint8_t { kEndsIt, kIgnored, kUnreported };
    enum class Check : std::uint8_t { kIfFailing, kIfLasting, kFinding, kNote };

    std::string_view id{};
    Harm harm = Harm::kNone;
    std::optional<Harm> harm_if_severe{};
    Trial trial = Trial::kEndsIt;
    Check check = Check::kIfFailing;

    // The alert is hidden for this long, because even an orderly restart or handover raises it briefly.
    Duration grace{0};
};

namespace alert_table {
using namespace std::chrono_literals;
using enum Harm;
using enum AlertRow::Trial;
using enum AlertRow::Check;

// tests/docs/reference.py turns this table into the end of docs/reference/alerts.md.
// clang-format off
inline constexpr AlertRow kRows[] = {
    // id                   harm       if severe  trial        check       grace
    {"traffic failures",    kRefusals, kFailures, kIgnored,    kIfFailing},
    {"traffic unserved",    kNone,     kHangs,    kIgnored,    kIfFailing},
    {"traffic overdue",     kNone,     kHangs,    kIgnored,    kIfFailing},
    {"traffic retries",     kNone,     {},        kIgnored,    kIfFailing},
    {"traffic budget",      kFailures, {},        kIgnored,    kIfFailing},
    {"traffic queue",       kNone,     {},        kIgnored,    kIfFailing},
    {"traffic batch",       kFailures, {},        kIgnored,    kIfFailing},
    {"traffic handshakes",  kRefusals, {},        kIgnored,    kIfFailing},
    {"traffic unprotected", kDuplicates,  {},        kIgnored,    kFinding},
    {"traffic evicted",     kNone,     {},        kIgnored,    kIfFailing},
    {"traffic shed",        kFailures, {},        kIgnored,    kIfFailing},
    {"traffic more",        kNone,     kFailures, kIgnored,    kIfFailing},

    {"endpoints",           kNone,     kFailures, kEndsIt,     kIfFailing},
    {"pipelining",          kNone,     {},        kEndsIt,     kFinding},
    {"waiting",             kNone,     kFailures, kEndsIt,     kIfFailing, 1s},
    {"paused",              kNone,     {},        kIgnored,    kIfFailing},
    {"discovery",           kNone,     {},        kEndsIt,     kIfFailing},
    {"forwarding",          kNone,     {},        kIgnored,    kIfFailing},

    {"unknown",             kNone,     {},        kEndsIt,     kIfFailing},
    {"store",               kFailures, {},        kEndsIt,     kIfLasting},
    {"schema",              kNone,     {},        kEndsIt,     kNote},
    {"cleanup",             kNone,     {},        kIgnored,    kIfFailing},
    {"risks",               kNone,     {},        kEndsIt,     kNote},
    {"damaged",             kDuplicates,  {},        kEndsIt,     kFinding},
    {"full",                kNone,     {},        kEndsIt,     kIfFailing},
    {"forecast",            kNone,     {},        kEndsIt,     kIfFailing},
    {"responses",           kNone,     {},        kEndsIt,     kIfFailing},
    {"window",              kDuplicates,  {},        kEndsIt,     kFinding},
    {"volume",              kNone,     {},        kEndsIt,     kIfFailing},
    {"keyless",             kDuplicates,  {},        kEndsIt,     kFinding},
    {"unreadable",          kRefusals, {},        kEndsIt,     kIfFailing},
    {"unprotected",         kNone,     {},        kEndsIt,     kFinding},
    {"refused",             kRefusals, {},        kEndsIt,     kIfFailing},
    {"unmarked",            kDuplicates,  {},        kEndsIt,     kFinding},
    {"early mark",          kDuplicates,  {},        kEndsIt,     kFinding},

    {"no leader",           kFailures, {},        kEndsIt,     kIfFailing, 1s},
    {"voters",              kNone,     {},        kEndsIt,     kIfFailing},
    {"reach",               kFailures, {},        kEndsIt,     kIfFailing},
    {"unproven",            kNone,     kFailures, kEndsIt,     kIfFailing},
    {"lease",               kNone,     kFailures, kEndsIt,     kIfFailing, 1s},
    {"old data",            kNone,     {},        kEndsIt,     kIfFailing},
    {"gap",                 kNone,     {},        kEndsIt,     kIfFailing},
    {"stale",               kFailures, {},        kEndsIt,     kIfFailing},
    {"clocks",              kNone,     {},        kEndsIt,     kIfFailing},
    {"program",             kNone,     kFailures, kEndsIt,     kIfFailing},
    {"port",                kFailures, {},        kEndsIt,     kIfFailing},
    {"standby",             kFailures, {},        kEndsIt,     kIfFailing},
    {"no wrapper",          kNone,     {},        kEndsIt,     kIfFailing, 10s},
    {"wrappers",            kNone,     {},        kEndsIt,     kIfFailing},

    {"quorum",              kNone,     {},        kUnreported, kIfFailing},
    {"quorum secret",       kNone,     {},        kUnreported, kIfFailing},
    {"quorum nodes",        kNone,     {},        kUnreported, kIfFailing},
    {"control_plane_ids_differ", kNone, {},       kUnreported, kIfFailing},
    {"version",             kNone,     kFailures, kEndsIt,     kIfFailing},
    {"signature",           kNone,     {},        kEndsIt,     kIfFailing},
    {"unconfirmed",         kNone,     {},        kEndsIt,     kIfFailing},
    {"state",               kNone,     {},        kEndsIt,     kIfFailing},
    {"overridden",          kNone,     {},        kIgnored,    kNote},
    {"own file",            kNone,     {},        kIgnored,    kNote},
    {"gossip isolated",     kNone,     {},        kEndsIt,     kIfFailing, 10s},
    {"gossip udp",          kNone,     {},        kEndsIt,     kIfFailing},

    {"ready",               kNone,     {},        kEndsIt,     kIfFailing},
    {"configuration",       kNone,     {},        kEndsIt,     kIfFailing},
    {"file",                kNone,     {},        kIgnored,    kIfFailing},
    {"restart",             kNone,     {},        kEndsIt,     kNote},
    {"certificates",        kNone,     kFailures, kEndsIt,     kIfFailing},
    {"expiry",              kNone,     {},        kEndsIt,     kIfFailing},
};
// clang-format on
}  // namespace alert_table

// Refers to a row by its id. An id without a row does not compile.
struct AlertKind {
    consteval AlertKind(const char* id) : row(*std::ranges::find(alert_table::kRows, id, &AlertRow::id)) {}
    AlertRow row;
};

// Returns the row for a received id, such as "store keys". A later release's id gets the defaults.
constexpr AlertRow alert_row_of(std::string_view id) {
    AlertRow longest;
    for (const AlertRow& row : alert_table::kRows) {
        const bool matches = id == row.id || (id.starts_with(row.id) && id[row.id.size()] == ' ');
        if (matches && row.id.size() > longest.id.size()) longest = row;
    }
    return longest;
}

}  // namespace outrider
