// What only the `operators` of a quorum may do: change the configuration of services, and the quorum's members; compact; take a backup. Pure.
// If the quorum lists its `services`, another caller also writes only its own services' keys.
//
// Members count because a member can write every key.
#pragma once

#include <functional>
#include <span>
#include <string>

#include "control/api/requests.h"
#include "control/store/leases.h"

namespace outrider::api {

inline constexpr Problem kPermissionDenied{Code::kPermissionDenied, "etcdserver: permission denied"};

// Says whether the caller belongs to the service or leadership group of this name. Null: the quorum lists no services.
using BelongsTo = std::function<bool(const std::string& name)>;

// Behind each of `prefixes`, the configuration is below "versions/" and "rollouts/". A service's keys are below "registry/NAME/",
// "reports/NAME/" and "leadership/NAME/". Both branches of a transaction count. A lease counts by the keys that `leases` shows now.
bool needs_operator(const Request& request, std::span<const std::string> prefixes,
                    const store::LeaseTable& leases, const BelongsTo& belongs_to);

}  // namespace outrider::api
