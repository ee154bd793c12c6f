// What only the `operators` of a quorum may do: change the configuration of services, and the quorum's members; compact; take a backup. Pure.
//
// Members count because a member can write every key.
#pragma once

#include <span>
#include <string>

#include "control/api/requests.h"
#include "control/store/leases.h"

namespace outrider::api {

inline constexpr Problem kPermissionDenied{Code::kPermissionDenied, "etcdserver: permission denied"};

// The configuration is every key below "versions/" or "rollouts/" behind one of `prefixes`. Both branches of a
// transaction count. A lease counts by the keys that `leases` shows now.
bool needs_operator(const Request& request, std::span<const std::string> prefixes,
                    const store::LeaseTable& leases);

}  // namespace outrider::api
