#include "control/api/operators.h"

#include <algorithm>

namespace outrider::api {
namespace {

template <typename T, typename... Listed>
constexpr bool kAmong = (std::is_same_v<T, Listed> || ...);

constexpr const char* kConfigurationFolders[] = {"versions/", "rollouts/"};

bool reaches_into(const store::KeyRange& range, const std::string& folder) {
    return range.key.starts_with(folder) || range.contains(folder);
}

struct NeedsOperator {
    std::span<const std::string> prefixes;
    const store::LeaseTable& leases;
    const BelongsTo& belongs_to;

    bool operator()(const store::KeyRange& range) const {
        for (const std::string& prefix : prefixes) {
            for (const char* const folder : kConfigurationFolders) {
                if (reaches_into(range, prefix + folder)) return true;
            }
        }
        return belongs_to && !belongs_to(service_of(range, prefixes));
    }
    // Another service's lease is refused too: with this key attached, its owner could not renew the lease.
    bool attaches(const std::string& key, store::LeaseId lease) const {
        return (*this)(key) || (belongs_to && (*this)(lease));
    }
    bool operator()(const std::string& key) const { return (*this)(store::KeyRange{key, {}}); }
    bool operator()(const store::PutRequest& put) const { return attaches(put.key, put.lease); }
    bool operator()(const store::DeleteRequest& erase) const { return (*this)(erase.range); }
    bool operator()(const Candidate& candidate) const { return attaches(candidate.key(), candidate.lease); }
    bool operator()(const store::Op& op) const { return std::visit(*this, op.request); }
    bool operator()(const store::TxnRequest& txn) const { return any(txn.success) || any(txn.failure); }
    bool operator()(store::LeaseId id) const { return leases.find(id) != nullptr && any(leases.keys(id)); }
    bool operator()(const store::LeaseRevokeRequest& revoke) const { return (*this)(revoke.id); }
    // A trial must end with the command that leads it.
    bool operator()(const LeaseKeepAlive& keep) const { return (*this)(keep.id); }
    // Until a lease has a key, only its unknown id protects it from other services.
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
        for (const char* const name : kServiceFolders) {
            const std::string folder = prefix + name;
            const std::size_t slash = range.key.find('/', folder.size());
            if (!range.key.starts_with(folder) || slash == std::string::npos) continue;
            const std::string own = range.key.substr(0, slash);
            return range.contains(own + char{'/' + 1}) ? "" : own.substr(folder.size());
        }
    }
    return {};
}

bool needs_operator(const Request& request, std::span<const std::string> prefixes,
                    const store::LeaseTable& leases, const BelongsTo& belongs_to) {
    return std::visit(NeedsOperator{prefixes, leases, belongs_to}, request);
}

}  // namespace outrider::api
