// The replicated table of leases and their keys. Only the leader knows a lease's
// remaining time (lease_clock.h).
//
// Invariant: a lease's keys are exactly those whose newest record is a value with this lease; the set points
// to that record.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "control/store/record.h"

namespace outrider::store {

// These are etcd's bounds. A shorter lease could not survive an election; a longer one
// overflows as nanoseconds.
inline constexpr std::int64_t kLeaseTtlSecondsMin = 2;
inline constexpr std::int64_t kLeaseTtlSecondsMax = 9'000'000'000;

// Each lease counts this many bytes against the store's quota, which is more than its memory. So the list of
// all leases (29 bytes of JSON each) stays below 64 MiB with the default quota of 2 GiB.
inline constexpr std::uint64_t kLeaseCharge = 1024;

class LeaseTable {
  public:
    struct ByKey {
        bool operator()(const Record* a, const Record* b) const { return a->key() < b->key(); }
    };

    struct Lease {
        std::int64_t ttl_seconds = 0;

        // The log index of the grant. Unlike the id, it is never reused.
        std::uint64_t granted = 0;

        std::set<const Record*, ByKey> keys;
    };

    const std::map<LeaseId, Lease>& all() const { return leases_; }

    // Returns the lease, or null if it does not exist.
    const Lease* find(LeaseId id) const {
        const auto it = leases_.find(id);
        return it == leases_.end() ? nullptr : &it->second;
    }

    bool contains(LeaseId id) const { return leases_.contains(id); }

    // Returns copies of the lease's keys in ascending order. An unknown lease has no keys.
    std::vector<std::string> keys(LeaseId id) const {
        std::vector<std::string> names;
        if (const Lease* lease = find(id); lease != nullptr) {
            for (const Record* record : lease->keys)
                names.emplace_back(record->key());
        }
        return names;
    }

    // Adds a lease, unless the id exists. `granted` is the log index of the command.
    void grant(LeaseId id, std::int64_t ttl_seconds, std::uint64_t granted) {
        leases_.try_emplace(id, Lease{ttl_seconds, granted, {}});
    }

    // Removes a lease. The caller must have deleted its keys.
    void remove(LeaseId id) { leases_.erase(id); }

    // Moves a key from the lease of its previous record to that of its newest one. `before` is null for
    // a new key.
    void replaced(const Record* before, const Record* newest) {
        if (before != nullptr && !before->tombstone()) {
            if (const auto it = leases_.find(before->fields().lease); it != leases_.end())
                it->second.keys.erase(before);
        }
        if (newest->tombstone()) return;
        if (const auto it = leases_.find(newest->fields().lease); it != leases_.end())
            it->second.keys.insert(newest);
    }

  private:
    std::map<LeaseId, Lease> leases_;
};

}  // namespace outrider::store
