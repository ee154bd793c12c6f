#include "control/api/operators.h"

#include <algorithm>

namespace outrider::api {
namespace {

template <typename T, typename... Listed>
constexpr bool kAmong = (std::is_same_v<T, Listed> || ...);

struct NeedsOperator {
    std::span<const std::string> prefixes;
    const store::LeaseTable& leases;

    bool operator()(const store::KeyRange& range) const {
        for (const std::string& prefix : prefixes) {
            for (const char* const folder : {"versions/", "rollouts/"}) {
                const std::string first = prefix + folder;
                if (range.key.starts_with(first) || range.contains(first)) return true;
            }
        }
        return false;
    }
    bool operator()(const std::string& key) const { return (*this)(store::KeyRange{key, {}}); }
    bool operator()(const store::PutRequest& put) const { return (*this)(put.key); }
    bool operator()(const store::DeleteRequest& erase) const { return (*this)(erase.range); }
    bool operator()(const Candidate& candidate) const { return (*this)(candidate.key()); }
    bool operator()(const store::Op& op) const { return std::visit(*this, op.request); }
    bool operator()(const store::TxnRequest& txn) const { return any(txn.success) || any(txn.failure); }
    bool operator()(store::LeaseId id) const { return leases.find(id) != nullptr && any(leases.keys(id)); }
    bool operator()(const store::LeaseRevokeRequest& revoke) const { return (*this)(revoke.id); }
    // A trial must end with the command that leads it.
    bool operator()(const LeaseKeepAlive& keep) const { return (*this)(keep.id); }
    // A new kind of request is the operators' until it is listed.
    template <typename T>
    bool operator()(const T&) const {
        return !kAmong<T, std::monostate, store::RangeRequest, store::LeaseGrantRequest, LeaseTimeToLive,
                       LeaseLeases, WatchCreate, WatchCancel, WatchProgress, WatchNothing, StatusCall,
                       HashCall, DefragmentCall, AlarmCall, MemberList, SessionOpen, SessionClose,
                       Authenticate>;
    }

    bool any(const auto& all) const { return std::any_of(all.begin(), all.end(), *this); }
};

}  // namespace

bool needs_operator(const Request& request, std::span<const std::string> prefixes,
                    const store::LeaseTable& leases) {
    return std::visit(NeedsOperator{prefixes, leases}, request);
}

}  // namespace outrider::api
