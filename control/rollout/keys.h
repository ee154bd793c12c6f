// The keys of one service in the control plane, and their JSON values (docs/rollouts.md, "Access
// control"). Pure.
//
// All files in this directory use these terms:
//   * A *version* is a numbered config text with routes and clusters. They replace those in each
//     sidecar's *local config file*, which is the file passed to `outrider run -c`. Version 0 stands for
//     the local config file.
//   * The key `current` names the committed version, and the key `next` names a proposed one.
//   * In the *canary phase*, a few sidecars, the *canaries*, serve the proposed version. They are compared
//     with some sidecars that keep the current version, the *others*.
//   * A *guarded* route has a leader_guard.
//
// Any client of the control plane may have written a value, so decoding never fails. A missing or mistyped
// field keeps its default. Lists, lines and numbers are truncated to the bounds below.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "control/store/types.h"

namespace outrider::rollout {

using namespace std::chrono_literals;  // NOLINT: literals only

// Limits the text of one version.
inline constexpr std::size_t kTextBytesMax = 512 * 1024;

// The history keeps this many versions.
inline constexpr std::size_t kVersionsKept = 20;

// Limits the number of canaries in a rollout, and also the number of others.
inline constexpr std::size_t kCanariesMax = 50;

// These limit each list of reasons, warnings or alerts, and each of its entries.
inline constexpr std::size_t kLinesMax = 10;
inline constexpr std::size_t kLineBytesMax = 500;

// Limits a name, such as that of a group or the id of an alert.
inline constexpr std::size_t kNameBytesMax = 260;

// Limits each list of groups in a report.
inline constexpr std::size_t kLeadsMax = 32;

// Limits Report::unregistered.
inline constexpr std::size_t kUnregisteredMax = 512;

// These limit Current::local_configs, and give the length of a file's digest.
inline constexpr std::size_t kLocalConfigsMax = 256;
inline constexpr std::size_t kDigestBytes = 16;

// Limits each decoded number. Up to this bound, a double holds every integer exactly.
inline constexpr std::uint64_t kNumberMax = std::uint64_t{1} << 53;

// Version numbers from this one on belong to dry runs.
inline constexpr std::uint64_t kDryRunsFrom = kNumberMax / 2;

// See is_older().
inline constexpr std::uint64_t kNumberGapMax = 100'000;

// The lifetime of the lease of a registration, and of a proposal.
inline constexpr Duration kLease = 10s;

// The lifetime of the lease of a key under seen/ (fleet.h).
inline constexpr Duration kSeenLease = 1h;

// A sidecar in a canary phase reports its Counts at this interval.
inline constexpr Duration kReportEvery = 5s;

using Lines = std::vector<std::string>;

// Returns 64 hexadecimal digits.
std::string sha256_of(std::string_view text);

// After a restore from a backup, a number may be used twice. So the text's hash is a part of a version's
// identity.
struct VersionId {
    std::uint64_t number = 0;
    std::string sha256;

    // A dry run draws a number that no version has, so that its votes never count for a version.
    bool dry_run() const { return number >= kDryRunsFrom; }
    friend auto operator<=>(const VersionId&, const VersionId&) = default;
};

// Returns whether version `number` precedes version `than`. A restored control plane shows such a version,
// and a sidecar never goes back to it. Only a corrupt or forged key causes a gap above kNumberGapMax. Across
// such a gap the result is false, because one huge number would otherwise block all later rollouts.
constexpr bool is_older(std::uint64_t number, std::uint64_t than) {
    return number < than && (number == 0 || than - number <= kNumberGapMax);
}

// The value of registry/SERVICE/NAME, and of seen/SERVICE/NAME.
struct Registration {
    // A random id that the sidecar draws at each start.
    std::string process;

    // The address for callers. It is empty if callers cannot reach the sidecar.
    std::string address;

    bool ready = false;
};

// Counts requests by their outcome (proxy/failure/outcome.h). The rest succeeded.
struct Tally {
    std::uint64_t requests = 0;
    std::uint64_t failures = 0;
    std::uint64_t rejections = 0;
    std::uint64_t redirects = 0;
};

// Identifies a route by a hash of its listener and its match. A name would not do: a version may change it,
// and the name of an unnamed route changes when a route is inserted above.
using RouteId = std::uint32_t;
inline constexpr RouteId kUnrouted = 0;  // requests that match no route

// Identifies an alert in a canary phase. The warning "1 of 2 endpoints out" has the same name as the failing
// alert "No endpoint is usable". The two ids differ, so that the warning does not excuse the failure.
struct AlertId {
    std::string name;
    bool failing = false;
    friend auto operator<=>(const AlertId&, const AlertId&) = default;
};

// Counts a sidecar's requests since its part in a canary phase began.
struct Counts {
    static constexpr std::size_t kRoutesMax = 2048;  // in each list
    static constexpr std::size_t kRouteNamesMax = 32;

    // The number of the canary version, or 0 outside of a canary phase.
    std::uint64_t version = 0;

    bool canary = false;

    // The time that these counts cover. It is 0 before the first report.
    std::uint64_t millis = 0;

    Tally all;

    // The sidecar's rate of requests just before the canary phase.
    std::uint64_t usual_per_minute = 0;

    // Counts the most common failures and rejections by their description.
    std::map<std::string, std::uint64_t> failures;

    // Maps each alert that began during the canary phase to its text. It has at most kLinesMax entries.
    std::map<AlertId, std::string> new_alerts;

    // Lists up to kLinesMax present alerts that the sidecar also had before the canary phase.
    std::vector<AlertId> old_alerts;

    // Hashes the ids of all routes in their order. It is 0 if this sidecar does not list its routes.
    std::uint64_t layout = 0;

    // Counts the requests of each route that had any.
    std::map<RouteId, Tally> routes;

    // Counts the part of `all` on routes with a leader_guard. The lists name the groups of those requests.
    Tally guarded;
    Lines served_groups;
    Lines forwarded_groups;

    // Only a canary reports the rest. "Before" means the last one or two minutes before the canary phase.
    Tally all_before;
    Tally guarded_before;

    // True if `layout` differed before, so that requests may have moved between routes.
    bool rerouted = false;

    // Says which entries of `routes` are guarded.
    std::set<RouteId> guarded_routes;

    // Holds the past of the routes that have bad outcomes now, and of the removed routes.
    std::map<RouteId, Tally> routes_before;

    // Lists the routes that the canary version removes.
    std::vector<RouteId> removed;

    // Names the routes that fail most.
    std::map<RouteId, std::string> route_names;

    // Names the routes that the version changes, and of which this canary has served no request.
    std::map<RouteId, std::string> untried;
};

// Compares a sidecar's local config file with the version that the sidecar serves. Entries are words of
// `--allow`.
struct LocalConfigDifference {
    // Lists the protections that the version has, but the file lacks.
    Lines weaker{};

    // Lists the protections that the file has, but the version lacks.
    Lines stricter{};

    friend bool operator==(const LocalConfigDifference&, const LocalConfigDifference&) = default;
};

// Each digest identifies routes and clusters as they are written, before variables are expanded. The digest
// of a text without routes and clusters is empty.
struct FileDigests {
    std::string loaded{};    // the local file in use
    std::string deployed{};  // the local file on disk
    std::string version{};   // the served text
};

// Describes a sidecar's health. The copy in a report may lag behind (health_pacer.h).
struct Health {
    enum class Application : std::uint8_t { kUnknown, kHealthy, kUnhealthy };
    struct Alert {
        std::string id{};      // equal on all sidecars
        bool failing = false;  // requests fail because of it
        std::string what{};
        friend bool operator==(const Alert&, const Alert&) = default;
    };
    Application application = Application::kUnknown;
    Lines leads{};                // groups and partitions
    std::vector<Alert> alerts{};  // the worst kLinesMax
    friend bool operator==(const Health&, const Health&) = default;
};

// Returns "unknown", "healthy" or "unhealthy".
std::string_view name_of(Health::Application application);

// Orders failing alerts first, and then by id.
bool worse_alert(const Health::Alert& a, const Health::Alert& b);

// The value of rollouts/SERVICE/current: the committed version.
struct Current {
    VersionId id;
    std::uint64_t previous = 0;  // what `undo` restores
    std::string signature{};     // see signatures.h

    // Lists the digests of the sidecars' local config files at the commit (local_configs.h). Empty means
    // unknown.
    Lines local_configs{};
};

// Maps sidecars that gossip sees alive, but that are not registered, to the version that they serve.
using Unregistered = std::map<std::string, std::uint64_t>;

// The value of reports/SERVICE/NAME: a sidecar's state, and its vote.
struct Report {
    // Equals Registration::process of the process that wrote the report.
    std::string process;

    // The version of the program.
    std::string outrider;

    // The number of the version that the sidecar serves.
    std::uint64_t serves = 0;

    // The version of the sidecar's newest vote.
    VersionId checked;

    // The reasons for refusing `checked`. An empty list is a yes.
    Lines why;

    Lines warnings;
    bool draining = false;
    Counts counts;
    Health health{};
    LocalConfigDifference local_config{};

    // The sidecar's rate of requests at the time of the vote.
    std::uint64_t requests_per_minute = 0;

    // True while the sidecar is suspended, or has not begun to serve.
    bool no_version = false;

    // Entry i is the word of `--allow` that would lift why[i], or is empty.
    Lines safety_checks{};

    // The sidecar accepts only versions that one of these keys has signed. Without keys it
    // needs no signature.
    Lines public_keys{};

    // The newest signed commit that the sidecar knows.
    Current committed{};

    // If this map is too large, encode() keeps the sidecars with the lowest versions.
    Unregistered unregistered{};

    FileDigests digests{};

    // Lists the groups whose guarded routes, or their clusters, `checked` changes.
    Lines changed_groups{};
};

// The value of rollouts/SERVICE/next: the proposed version.
struct Next {
    VersionId id;
    std::string by;
    std::string file;           // names the text in diagnostics
    bool canary_phase = false;  // false with --now

    // Both lists of sidecars are empty until the canary phase begins.
    std::vector<std::string> canaries;
    std::vector<std::string> others;

    Lines allow{};  // the words after --allow
    std::string signature{};
    friend bool operator==(const Next&, const Next&) = default;
};

// The value of versions/SERVICE/NUMBER: one entry of the history.
struct Record {
    // These say who proposed the version, and when.
    std::string by;
    std::string at;

    // An empty text stands for each sidecar's local config file.
    std::string text;

    // Holds kProposed, kInUse, or the last line of the command that withdrew the version, as "STEP: TEXT".
    std::string result;

    // The signature of the version's commit, if any.
    std::string signature{};
};

// These words are part of the stored format of Record::result. Only a commit writes kInUse.
inline constexpr std::string_view kProposed = "proposed";
inline constexpr std::string_view kInUse = "in use";
inline constexpr const char* kUndoneStep = "undone";

// These convert between a value and its JSON. Pass a default-constructed `out`.
std::string encode(const Registration& value);
std::string encode(const Report& value);
std::string encode(const Next& value);
std::string encode(const Current& value);
std::string encode(const Record& value);
void decode(std::string_view text, Registration& out);
void decode(std::string_view text, Report& out);
void decode(std::string_view text, Next& out);
void decode(std::string_view text, Current& out);
void decode(std::string_view text, Record& out);

// A decoded value with the metadata of its key. It converts to false if the key is absent, and `value` then
// has its defaults.
template <typename T>
struct Stored {
    T value{};
    store::Revision modified;  // 0: the key is absent
    store::LeaseId lease;
    explicit operator bool() const { return modified.value != 0; }
    const T* operator->() const { return &value; }
};

// Holds all keys that the ranges of one transaction returned.
struct TxnResult {
    store::Revision revision;
    std::vector<store::KeyValue> keys;
};

// Holds the decoded keys of a TxnResult.
struct View {
    struct Sidecar {
        Stored<Registration> registration;
        Stored<Report> report;
    };
    store::Revision revision;
    Stored<Current> current;
    Stored<Next> next;
    std::map<std::string, Sidecar> sidecars;
    std::map<std::uint64_t, Stored<Record>> versions;

    // No command writes a version 0, so such a key holds garbage.
    bool current_damaged() const { return current && current->id.number == 0; }

    // Gathers the lists of all reports, without the sidecars that have a registration.
    Unregistered unregistered() const;

    // Names the unregistered sidecars that do not have the current version.
    Lines left_behind() const;
};
inline constexpr std::string_view kCurrentDamaged =
    "the key `current` is damaged; choose a version from `rollout history`, and run `rollout undo --to`";
inline constexpr std::string_view kNextDamaged = "the key `next` is damaged; `rollout abort` removes it";

// Builds the names of one service's keys. `prefix` is the setting control.prefix.
struct Keys {
    std::string prefix;
    std::string service;

    std::string registry() const { return prefix + "registry/" + service + "/"; }
    std::string reports() const { return prefix + "reports/" + service + "/"; }
    std::string seen() const { return prefix + "seen/" + service + "/"; }
    std::string rollouts() const { return prefix + "rollouts/" + service + "/"; }
    std::string versions() const { return prefix + "versions/" + service + "/"; }
    std::string next() const { return rollouts() + "next"; }
    std::string current() const { return rollouts() + "current"; }
    std::string version(std::uint64_t number) const { return versions() + std::to_string(number); }

    // Decodes this service's keys in `reply`, and ignores all other keys.
    View view_of(const TxnResult& reply) const;
};

// These build transactions. A `key` that ends with '/' is a prefix, and means all keys below it.
store::KeyRange range_of(const std::string& key);
store::Op get(const std::string& key, bool keys_only = false);
store::Op put(const std::string& key, std::string value, store::LeaseId lease = {});
store::Op drop(const std::string& key);

// Holds if the key was last modified at the revision `modified`. With revision 0 the key must be absent.
store::Compare unchanged(const std::string& key, store::Revision modified);

// Holds if no existing key in the range was modified after `revision`.
store::Compare not_newer(const std::string& key, store::Revision revision);

bool listed(const std::vector<std::string>& names, const std::string& name);

}  // namespace outrider::rollout
