#include "control/api/operators.h"

#include <algorithm>

namespace outrider::api {
namespace {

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
    bool operator()(const store::LeaseRevokeRequest& revoke) const {
        return leases.find(revoke.id) != nullptr && any(leases.keys(revoke.id));
    }
    bool operator()(const MemberAdd&) const { return true; }
    bool operator()(const MemberRemove&) const { return true; }
    bool operator()(const MemberUpdate&) const { return true; }
    bool operator()(const MemberPromote&) const { return true; }
    bool operator()(const MoveLeader&) const { return true; }
    bool operator()(const auto&) const { return false; }

    bool any(const auto& all) const { return std::any_of(all.begin(), all.end(), *this); }
};

}  // namespace

bool needs_operator(const Request& request, std::span<const std::string> prefixes,
                    const store::LeaseTable& leases) {
    return std::visit(NeedsOperator{prefixes, leases}, request);
}

}  // namespace outrider::api
