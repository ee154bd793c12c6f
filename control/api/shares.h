// Divides the store among the control plane's `services`, so that one service cannot use up another's storage
// space. Pure.
//
// The services' newest values get equal shares of half the store, and their leases get equal shares of a
// quarter. A service within its share may even write to a full store, so its groups keep their leaders.
//
// The store does not know who owns a lease. So each node counts the leases that it has granted since it
// started, against its own part of the share.
#pragma once

#include <deque>
#include <map>
#include <string>
#include <vector>

#include "base/time.h"
#include "control/store/store.h"

namespace outrider::api {

class Shares {
  public:
    struct Options {
        // The key prefixes under which the services have their keys (operators.h).
        std::vector<std::string> prefixes;

        // The number of services. reserve() and add_lease() require at least one.
        std::size_t services = 0;

        std::uint64_t store_bytes_max = 0;

        // A proposed lease counts for this long, even if the store does not have it.
        Duration request_timeout{};
    };

    // Maps each service to the bytes that writes may add to its keys.
    using Charges = std::map<std::string, std::uint64_t>;

    explicit Shares(Options options) : options_(std::move(options)) {}

    // Returns the bytes that the command's puts may add. Both branches of a transaction count.
    Charges charges_of(const store::Command& command) const;

    // Reserves space for a write in flight. Returns false, and reserves nothing, if a service would exceed
    // its share.
    bool reserve(const Charges& charges, store::Store& store);

    // Ends a successful reserve(), once the write has been applied or has failed.
    void release(const Charges& charges);

    // Counts a lease that is about to be proposed. Returns false if the service has used up this node's part
    // of its share. `nodes` is the number of the control plane's members.
    bool add_lease(Instant now, const std::string& service, store::LeaseId id, const store::Store& store,
                   std::size_t nodes);

  private:
    struct Grant {
        store::LeaseId id;
        Instant proposed;
    };

    void add_charges(const auto& request, Charges& out) const;

    const Options options_;
    Charges in_flight_;
    std::map<std::string, std::deque<Grant>> grants_;  // by service
};

}  // namespace outrider::api
