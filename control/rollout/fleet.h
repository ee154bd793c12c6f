// Describes all services and sidecars that a control plane knows, for `outrider ctl fleet` and for the fleet
// page (docs/alerts.md). Pure.
//
// A sidecar has vanished if its key under seen/ exists without its registration. That key has a lease of
// kSeenLease, which an orderly drain revokes. The list therefore needs no clock, history or cleanup.
//
// Invariants:
//   * Every string has passed printable_text() and is bounded. HTML output must still escape it.
//   * Services, sidecars and problems are sorted worst first, and then by name.
#pragma once

#include "control/rollout/keys.h"

namespace outrider::rollout {

struct Fleet {
    // The list of one service's vanished sidecars has at most this length.
    static constexpr std::size_t kVanishedMax = 100;

    enum class Severity : std::uint8_t { kFailing, kWarning, kHealthy };  // worst first
    struct Sidecar {
        std::string name;
        Severity severity = Severity::kHealthy;
        std::string address;
        std::string outrider;  // the program's version

        // The number of the configuration version that the sidecar serves.
        std::uint64_t version = 0;

        // True if the sidecar serves nothing, not even its local config file.
        bool no_version = false;

        bool ready = false;
        bool draining = false;
        bool canary = false;
        Health::Application application = Health::Application::kUnknown;

        // Names the groups and partitions that the sidecar leads.
        Lines leads;

        // Holds the sidecar's alerts, and the problems that its keys show.
        std::vector<Health::Alert> problems;
    };
    struct Vanished {
        std::string name;
        std::string address;
    };
    struct Service {
        std::string name;
        Severity severity = Severity::kHealthy;
        std::uint64_t version = 0;  // the current one

        // Describes the rollout in progress or a damaged key. It is empty if there is neither.
        std::string rollout;

        // Counts the ready sidecars.
        std::size_t ready = 0;

        std::vector<Sidecar> sidecars;
        std::vector<Vanished> vanished;
        std::size_t vanished_count = 0;  // may exceed the list
        Lines left_behind{};             // see View::left_behind()
    };

    store::Revision revision;
    std::vector<Service> services;

    // Names the voters of the control plane to which the responding node has no connection.
    Lines silent_voters{};

    // Adds a printable form of `name` to silent_voters, which keeps at most kLinesMax names.
    void add_silent_voter(std::string_view name);
};

// Returns the key prefixes to read, each for get() or range_of(). An empty `service` stands for all services.
std::vector<std::string> fleet_key_prefixes(const std::string& prefix, const std::string& service = {});

// Builds the fleet from the keys that were read, in any order. It ignores keys outside of
// fleet_key_prefixes().
Fleet fleet_of(const std::string& prefix, const TxnResult& reply);

// Returns "failing", "warning" or "healthy".
std::string_view name_of(Fleet::Severity severity);

// Returns one line of JSON without a newline. docs/alerts.md lists the fields.
std::string to_json(const Fleet& fleet);

}  // namespace outrider::rollout
