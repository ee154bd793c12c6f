// The keys of one service in the quorum, and their JSON values (docs/reference/rollouts.md, "The keys").
// Pure.
//
// Any client of the quorum may have written a value, so decoding never fails. A missing or mistyped field
// keeps its default. Lists, lines and numbers are truncated to the bounds below.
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

inline constexpr std::size_t kTextBytesMax = 512 * 1024;
inline constexpr std::size_t kVersionsKept = 20;
inline constexpr std::size_t kCanariesMax = 50;  // and as many others
inline constexpr std::size_t kLinesMax = 10;     // of reasons, and of warnings
inline constexpr std::size_t kLineBytesMax = 500;
inline constexpr std::size_t kNameBytesMax = 260;  // of an alert's id, or a group
inline constexpr std::size_t kLeadsMax = 32;
inline constexpr std::size_t kUnregisteredMax = 512;  // in one report
inline constexpr std::size_t kOwnFilesMax = 256;      // digests in `current`
inline constexpr std::size_t kDigestBytes = 16;
inline constexpr std::uint64_t kNumberMax = std::uint64_t{1} << 53;
inline constexpr std::uint64_t kDryRunsFrom = kNumberMax / 2;
inline constexpr std::uint64_t kNumberGapMax = 100'000;
inline constexpr Duration kLease = 10s;
inline constexpr Duration kSeenLease = 1h;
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

// After a restore the quorum shows an older version, but a sidecar never goes back to it. Only a corrupt or
// forged key causes a gap above kNumberGapMax. Such a gap is ignored, because one huge number would otherwise
// block all later rollouts.
constexpr bool is_older(std::uint64_t number, std::uint64_t than) {
    return number < than && (number == 0 || than - number <= kNumberGapMax);
}

// registry/SERVICE/NAME, and seen/SERVICE/NAME
struct Registration {
    std::string process;  // drawn at each start
    std::string address;  // empty: callers cannot reach it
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

// Counts a sidecar's requests since its part in a trial began.
struct Counts {
    static constexpr std::size_t kRoutesMax = 2048;  // in each list
    static constexpr std::size_t kRouteNamesMax = 32;

    std::uint64_t version = 0;  // of the trial; 0: none
    bool canary = false;
    std::uint64_t millis = 0;
    Tally all;
    std::uint64_t usual_per_minute = 0;             // requests before the trial
    std::map<std::string, std::uint64_t> failures;  // the commonest ones, by description
    // Maps the id of each alert that began during the trial to its text. Both lists have at most kLinesMax.
    std::map<std::string, std::string> new_alerts;
    Lines old_alerts;
    // Hashes the ids of all routes in their order. It is 0 if this sidecar does not list its routes.
    std::uint64_t layout = 0;
    std::map<RouteId, Tally> routes;  // those with requests
    // Counts the part of `all` on routes with a leader_guard. The lists name the groups of those requests.
    Tally guarded;
    Lines served_groups;
    Lines forwarded_groups;

    // Only a canary reports the rest. "Before" means the last one or two minutes before the trial.
    Tally all_before;
    Tally guarded_before;
    bool rerouted = false;                       // `layout` was another before
    std::set<RouteId> guarded_routes;            // among `routes`
    std::map<RouteId, Tally> routes_before;      // those that fail now
    std::vector<RouteId> removed;                // by the version on trial
    std::map<RouteId, std::string> route_names;  // those that fail most
};

// Compares a sidecar's own file with the version that the sidecar serves. Entries are words of `--allow`.
struct OwnFile {
    Lines weaker{};    // serving the file would lose these
    Lines stricter{};  // the version lacks these
    friend bool operator==(const OwnFile&, const OwnFile&) = default;
};

// Identifies routes and clusters as they are written, before variables are expanded. A text without any has
// "".
struct FileDigests {
    std::string loaded{};    // the own file in use
    std::string deployed{};  // the own file on disk
    std::string version{};   // the served text
};

// Says how a sidecar is. A report may lag behind by kReportEvery (health_pacer.h).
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

// rollouts/SERVICE/current
struct Current {
    VersionId id;
    std::uint64_t previous = 0;  // what `undo` restores
    std::string signature{};     // see signatures.h
    // Lists the digests of the sidecars' own files at the commit (own_files.h). Empty means unknown.
    Lines own_files{};
};

// Maps sidecars that gossip sees alive, but that are not registered, to the version that they serve.
using Unregistered = std::map<std::string, std::uint64_t>;

// reports/SERVICE/NAME
struct Report {
    std::string process;
    std::string outrider;
    std::uint64_t serves = 0;
    VersionId checked;
    Lines why;  // empty: the sidecar accepts `checked`
    Lines warnings;
    bool draining = false;
    Counts counts;
    Health health{};
    OwnFile own_file{};
    std::uint64_t requests_per_minute = 0;  // at the time of the vote
    bool no_version = false;                // it is suspended, or its start waits
    Lines guardrails{};                     // entry i: the word of `--allow` that lifts why[i], or ""
    Lines public_keys{};                    // empty: it needs no signature
    Current committed{};                    // its newest signed commit
    Unregistered unregistered{};            // the lowest versions are kept
    FileDigests digests{};
    // Lists the groups whose guarded routes, or their clusters, `checked` changes.
    Lines changed_groups{};
};

// rollouts/SERVICE/next
struct Next {
    VersionId id;
    std::string by;
    std::string file;    // names the text in diagnostics
    bool trial = false;  // false with --now
    std::vector<std::string> canaries;
    std::vector<std::string> others;
    Lines allow{};  // the words after --allow
    std::string signature{};
    friend bool operator==(const Next&, const Next&) = default;
};

// versions/SERVICE/NUMBER
struct Record {
    std::string by;
    std::string at;
    std::string text;  // empty: each sidecar's own file
    std::string result;
    std::string signature{};  // of its commit
};
inline constexpr std::string_view kProposed = "proposed";
inline constexpr std::string_view kInUse = "in use";  // a commit alone writes it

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
    // Names the unregistered sidecars that lack the current version.
    Lines left_behind() const;
};
inline constexpr std::string_view kCurrentDamaged =
    "the key `current` is damaged; choose a version from `rollout history`, and run `rollout undo --to`";
inline constexpr std::string_view kNextDamaged = "the key `next` is damaged; `rollout abort` removes it";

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

    View view_of(const TxnResult& reply) const;
};

// These build transactions. A `key` that ends with '/' is a prefix, and means all keys below it.
store::KeyRange range_of(const std::string& key);
store::Op get(const std::string& key, bool keys_only = false);
store::Op put(const std::string& key, std::string value, store::LeaseId lease = {});
store::Op drop(const std::string& key);
// With revision 0 the key must be absent.
store::Compare unchanged(const std::string& key, store::Revision modified);
store::Compare not_newer(const std::string& key, store::Revision revision);

bool listed(const std::vector<std::string>& names, const std::string& name);

}  // namespace outrider::rollout
