// The table of alert kinds. Each row says how the alert affects requests, the canary phase of a rollout, and
// `outrider check`. The alerts themselves are raised in proxy/alerts/.
//
// Never change an alert's id: users route alerts by it, and sidecars of different releases exchange it.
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
    enum class InCanaryPhase : std::uint8_t { kEndsIt, kIgnored, kUnreported };
    enum class Check : std::uint8_t { kIfFailing, kIfLasting, kFinding, kNote };

    std::string_view id{};
    Harm harm = Harm::kNone;
    std::optional<Harm> harm_if_severe{};
    InCanaryPhase canary_phase = InCanaryPhase::kEndsIt;
    Check check = Check::kIfFailing;

    // The alert is hidden for this long, because even an orderly restart or handover raises it briefly.
    Duration grace{0};
};

namespace alert_table {
using namespace std::chrono_literals;
using enum Harm;
using enum AlertRow::InCanaryPhase;
using enum AlertRow::Check;

// tests/docs/reference.py turns this table into the end of docs/alerts.md.
// clang-format off
inline constexpr AlertRow kRows[] = {
    // id                                 harm         if severe  canary       check       grace
    {"requests_failing",                  kRefusals,   kFailures, kIgnored,    kIfFailing},
    {"requests_rejected_or_abandoned",    kNone,       kHangs,    kIgnored,    kIfFailing},
    {"requests_overdue",                  kNone,       kHangs,    kIgnored,    kIfFailing},
    {"retry_rate_high",                   kNone,       {},        kIgnored,    kIfFailing},
    {"retry_budget_exhausted",            kFailures,   {},        kIgnored,    kIfFailing},
    {"batch_queue_slow",                  kNone,       {},        kIgnored,    kIfFailing},
    {"batch_response_unsplittable",       kFailures,   {},        kIgnored,    kIfFailing},
    {"tls_handshakes_failing",            kRefusals,   {},        kIgnored,    kIfFailing},
    {"requests_unprotected",              kDuplicates, {},        kIgnored,    kFinding},
    {"slow_clients_evicted",              kNone,       {},        kIgnored,    kIfFailing},
    {"file_descriptors_exhausted",        kFailures,   {},        kIgnored,    kIfFailing},
    {"route_alerts_truncated",            kNone,       kFailures, kIgnored,    kIfFailing},

    {"endpoints_unusable",                kNone,       kFailures, kEndsIt,     kIfFailing},
    {"endpoint_not_responding",           kNone,       {},        kIgnored,    kIfFailing},
    {"pipelining_out_of_order",           kNone,       {},        kEndsIt,     kFinding},
    {"pipelining_without_echo",           kNone,       {},        kIgnored,    kNote},
    {"requests_waiting",                  kNone,       kFailures, kEndsIt,     kIfFailing, 1s},
    {"cluster_paused",                    kNone,       {},        kIgnored,    kIfFailing},
    {"discovery_failing",                 kNone,       {},        kEndsIt,     kIfFailing},
    {"host_header_refused",               kNone,       {},        kIgnored,    kIfFailing},
    {"forwarding_headers_dropped",        kNone,       {},        kIgnored,    kIfFailing},

    {"key_outcomes_unknown",              kNone,       {},        kEndsIt,     kIfFailing},
    {"store_unavailable",                 kFailures,   {},        kEndsIt,     kIfLasting},
    {"store_cleanup_failing",             kNone,       {},        kIgnored,    kIfFailing},
    {"store_may_lose_keys",               kNone,       {},        kEndsIt,     kNote},
    {"store_data_loss_suspected",         kDuplicates, {},        kEndsIt,     kFinding},
    {"store_nearly_full",                 kNone,       {},        kEndsIt,     kIfFailing},
    {"store_filling_up",                  kNone,       {},        kEndsIt,     kIfFailing},
    {"store_responses_evicted",           kNone,       {},        kEndsIt,     kIfFailing},
    {"store_keys_evicted",                kDuplicates, {},        kEndsIt,     kFinding},
    {"store_disk_nearly_full",            kNone,       {},        kEndsIt,     kIfFailing},
    {"previous_store_needed",             kNone,       {},        kIgnored,    kNote},
    {"previous_store_removable",          kNone,       {},        kIgnored,    kNote},
    {"webhook_executed_without_key",      kDuplicates, {},        kEndsIt,     kFinding},
    {"stored_response_unreadable",        kRefusals,   {},        kEndsIt,     kIfFailing},
    {"content_deduplication_ineffective", kNone,       {},        kEndsIt,     kFinding},
    {"webhook_deliveries_rejected",       kRefusals,   {},        kEndsIt,     kIfFailing},
    {"keys_on_trial",                     kNone,       {},        kIgnored,    kNote},
    {"lookup_contradicted",               kNone,       {},        kEndsIt,     kFinding},
    {"lookup_unusable",                   kNone,       {},        kIgnored,    kNote},
    {"exactly_once_mark_missing",         kDuplicates, {},        kEndsIt,     kFinding},
    {"exactly_once_mark_early",           kDuplicates, {},        kEndsIt,     kFinding},

    {"no_leader",                         kFailures,   {},        kEndsIt,     kIfFailing, 1s},
    {"group_voters_unresponsive",         kNone,       {},        kEndsIt,     kIfFailing},
    {"guarded_listener_unreachable",      kFailures,   {},        kEndsIt,     kIfFailing},
    {"group_record_unauthenticated",      kNone,       kFailures, kEndsIt,     kIfFailing},
    {"kubernetes_lease_failing",          kNone,       kFailures, kEndsIt,     kIfFailing, 1s},
    {"leader_position_decreased",         kNone,       {},        kEndsIt,     kIfFailing},
    {"leader_missing_writes",             kNone,       {},        kEndsIt,     kIfFailing},
    {"all_replicas_lagging",              kFailures,   {},        kEndsIt,     kIfFailing},
    {"group_awaiting_replica",            kFailures,   {},        kEndsIt,     kIfFailing},
    {"group_clocks_disagree",             kNone,       {},        kEndsIt,     kIfFailing},
    {"exec_program_failing",              kNone,       kFailures, kEndsIt,     kIfFailing},
    {"exec_port_in_use",                  kFailures,   {},        kEndsIt,     kIfFailing},
    {"group_standby_mismatch",            kFailures,   {},        kEndsIt,     kIfFailing},
    {"exec_wrapper_missing",              kNone,       {},        kEndsIt,     kIfFailing, 10s},
    {"exec_multiple_wrappers",            kNone,       {},        kEndsIt,     kIfFailing},

    {"control_plane_unreachable",         kNone,       {},        kUnreported, kIfFailing},
    {"control_plane_secret_rejected",     kNone,       {},        kUnreported, kIfFailing},
    {"control_plane_node_down",           kNone,       {},        kUnreported, kIfFailing},
    {"control_plane_ids_differ",          kNone,       {},        kUnreported, kIfFailing},
    {"config_version_not_served",         kNone,       kFailures, kEndsIt,     kIfFailing},
    {"config_version_unsafe",             kNone,       {},        kIgnored,    kFinding},
    {"config_version_untrusted",          kNone,       {},        kEndsIt,     kIfFailing},
    {"config_version_unconfirmed",        kNone,       {},        kEndsIt,     kIfFailing},
    {"state_directory_unwritable",        kNone,       {},        kEndsIt,     kIfFailing},
    {"local_config_overridden",           kNone,       {},        kIgnored,    kNote},
    {"local_config_protections_differ",   kNone,       {},        kIgnored,    kNote},
    {"gossip_isolated",                   kNone,       {},        kEndsIt,     kIfFailing, 10s},
    {"gossip_udp_blocked",                kNone,       {},        kEndsIt,     kIfFailing},

    {"sidecar_not_ready",                 kNone,       {},        kEndsIt,     kIfFailing},
    {"config_reload_rejected",            kNone,       {},        kEndsIt,     kIfFailing},
    {"config_file_not_reloaded",          kNone,       {},        kIgnored,    kIfFailing},
    {"restart_required",                  kNone,       {},        kEndsIt,     kNote},
    {"tls_certificate_unusable",          kNone,       kFailures, kEndsIt,     kIfFailing},
    {"tls_certificate_expiring",          kNone,       {},        kEndsIt,     kIfFailing},
};
// clang-format on
}  // namespace alert_table

// Refers to a row by its id. An id without a row does not compile.
struct AlertKind {
    consteval AlertKind(const char* id) : row(*std::ranges::find(alert_table::kRows, id, &AlertRow::id)) {}
    AlertRow row;
};

// Returns the row for a received id, such as "store_unavailable keys". For an id that only another release
// knows, the row has an empty `id` and the defaults.
constexpr AlertRow alert_row_of(std::string_view id) {
    const std::string_view kind = id.substr(0, id.find(' '));
    const AlertRow* const row = std::ranges::find(alert_table::kRows, kind, &AlertRow::id);
    return row == std::ranges::end(alert_table::kRows) ? AlertRow{} : *row;
}

}  // namespace outrider
