#include "control/api/shares.h"

#include <algorithm>

#include "control/api/operators.h"

namespace outrider::api {

void Shares::add_charges(const auto& request, Charges& out) const {
    if (const auto* put = std::get_if<store::PutRequest>(&request)) {
        out[service_of({put->key, {}}, options_.prefixes)] +=
            store::kRecordCharge + put->key.size() + put->value.size();
    } else if (const auto* txn = std::get_if<store::TxnRequest>(&request)) {
        for (const auto* branch : {&txn->success, &txn->failure}) {
            for (const store::Op& op : *branch)
                add_charges(op.request, out);
        }
    }
}

Shares::Charges Shares::charges_of(const store::Command& command) const {
    Charges out;
    add_charges(command.request, out);
    return out;
}

bool Shares::reserve(const Charges& charges, store::Store& store) {
    // Normally only the newest values count against a service's share, because compaction limits the space
    // that old revisions use. While the store is full, the old revisions count too.
    const bool full = store.bytes() >= options_.store_bytes_max;
    for (const auto& [service, bytes] : charges) {
        std::uint64_t total = bytes + in_flight_[service];
        for (const std::string& prefix : options_.prefixes) {
            for (const char* const key_prefix : kServiceKeyPrefixes) {
                const store::Store::Usage usage =
                    store.usage((prefix + key_prefix).append(service).append("/"));
                total += full ? usage.bytes : usage.newest_bytes;
            }
        }
        const std::uint64_t key_share = options_.store_bytes_max / 2 / options_.services;
        if (total > key_share) return false;
    }
    for (const auto& [service, bytes] : charges)
        in_flight_[service] += bytes;
    return true;
}

void Shares::release(const Charges& charges) {
    for (const auto& [service, bytes] : charges)
        in_flight_[service] -= bytes;
}

bool Shares::add_lease(Instant now, const std::string& service, store::LeaseId id, const store::Store& store,
                       std::size_t nodes) {
    // Forget the leases that the store no longer has, except those whose grant may still be in flight. Check
    // only a few leases per call, so that a flood of calls stays cheap.
    constexpr std::size_t kCheckedMax = 16;
    std::deque<Grant>& grants = grants_[service];
    for (std::size_t left = std::min(kCheckedMax, grants.size()); left > 0; --left) {
        const Grant grant = grants.front();
        grants.pop_front();
        if (now < grant.proposed + options_.request_timeout || store.leases().contains(grant.id))
            grants.push_back(grant);
    }

    const std::uint64_t lease_share = options_.store_bytes_max / 4 / options_.services;
    if (grants.size() * nodes * store::kLeaseCharge >= lease_share) return false;
    grants.push_back({id, now});
    return true;
}

}  // namespace outrider::api
