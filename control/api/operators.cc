#include "control/api/operators.h"

#include <algorithm>

namespace outrider::api {
namespace {

template <typename T, typename... Listed>
constexpr bool kAmong = (std::is_same_v<T, Listed> || ...);

constexpr const char* kConfigurationKeyPrefixes[] = {"versions/", "rollouts/"};

bool reaches_into(const store::KeyRange& range, const std::string& key_prefix) {
    return range.key.starts_with(key_prefix) || range.contains(key_prefix);
}

// Visits a request or one of its parts. Each overload returns true if that part is reserved for operators.
struct NeedsOperator {
    std::span<const std::string> prefixes;
    const store::LeaseTable& leases;
    const BelongsTo& belongs_to;

    bool operator()(const store::KeyRange& range) const {
        for (const std::string& prefix : prefixes) {
            for (const char* const key_prefix : kConfigurationKeyPrefixes) {
                if (reaches_into(range, prefix + key_prefix)) return true;
            }
        }
        return belongs_to && !belongs_to(service_of(range, prefixes));
    }
    // A service may not attach its key to another service's lease. Renewing a lease requires access to all
    // keys of that lease, so one foreign key would prevent the owner from renewing it.
    bool check_key_and_lease(const std::string& key, store::LeaseId lease) const {
        return (*this)(key) || (belongs_to && (*this)(lease));
    }
    bool operator()(const std::string& key) const { return (*this)(store::KeyRange{key, {}}); }
    bool operator()(const store::PutRequest& put) const { return check_key_and_lease(put.key, put.lease); }
    bool operator()(const store::DeleteRequest& erase) const { return (*this)(erase.range); }
    bool operator()(const Candidate& candidate) const {
        return check_key_and_lease(candidate.key(), candidate.lease);
    }
    bool operator()(const store::Op& op) const { return std::visit(*this, op.request); }
    bool operator()(const store::TxnRequest& txn) const { return any(txn.success) || any(txn.failure); }
    bool operator()(store::LeaseId id) const { return leases.find(id) != nullptr && any(leases.keys(id)); }
    bool operator()(const store::LeaseRevokeRequest& revoke) const { return (*this)(revoke.id); }
    // Renewing a lease also requires access to the lease's keys. For example, a canary phase depends on a
    // lease that the operator's rollout command renews. If any caller could renew that lease, the caller
    // could keep the canary phase running after the command has died.
    bool operator()(const LeaseKeepAlive& keep) const { return (*this)(keep.id); }
    // Services may not list leases, because lease IDs must stay secret. If a lease has no keys, any caller
    // that knows its ID can use or revoke it.
    bool operator()(const LeaseLeases&) const { return belongs_to != nullptr; }
    // A new request type needs an operator until it is listed below.
    template <typename T>
    bool operator()(const T&) const {
        return !kAmong<T, std::monostate, store::RangeRequest, store::LeaseGrantRequest, LeaseTimeToLive,
                       WatchCreate, WatchCancel, WatchProgress, WatchNothing, StatusCall, HashCall,
                       DefragmentCall, AlarmCall, MemberList, SessionOpen, SessionClose, Authenticate>;
    }

    bool any(const auto& all) const { return std::any_of(all.begin(), all.end(), *this); }
};

}  // namespace

std::string service_of(const store::KeyRange& range, std::span<const std::string> prefixes) {
    for (const std::string& prefix : prefixes) {
        for (const char* const name : kServiceKeyPrefixes) {
            const std::string key_prefix = prefix + name;
            const std::size_t slash = range.key.find('/', key_prefix.size());
            if (!range.key.starts_with(key_prefix) || slash == std::string::npos) continue;
            const std::string service_path = range.key.substr(0, slash);
            const std::string first_key_after = service_path + char{'/' + 1};
            return range.contains(first_key_after) ? "" : service_path.substr(key_prefix.size());
        }
    }
    return {};
}

bool needs_operator(const Request& request, std::span<const std::string> prefixes,
                    const store::LeaseTable& leases, const BelongsTo& belongs_to) {
    return std::visit(NeedsOperator{prefixes, leases, belongs_to}, request);
}

}  // namespace outrider::api
