// Decides which requests are reserved for the control plane's `operators`: changes to service configuration,
// membership changes, compaction and backups. Pure. If the control plane lists its `services`, any other
// caller may write only the keys of its own services.
//
// Membership changes are reserved because a member can write every key.
#pragma once

#include <functional>
#include <span>
#include <string>

#include "control/api/requests.h"
#include "control/store/leases.h"

namespace outrider::api {

inline constexpr Problem kPermissionDenied{Code::kPermissionDenied, "etcdserver: permission denied"};

// Says whether the caller belongs to the named service or leadership group. The function is null when the
// control plane lists no services.
using BelongsTo = std::function<bool(const std::string& name)>;

// A service owns the keys below PREFIX + KIND + "NAME/", where KIND is any of these strings.
inline constexpr const char* kServiceKeyPrefixes[] = {"registry/", "reports/", "seen/", "leadership/"};

// Returns the name of the service that owns every key in the range, or "" if no single service does.
std::string service_of(const store::KeyRange& range, std::span<const std::string> prefixes);

// Returns true if only an operator may make this request. Under each of `prefixes`, configuration lives in
// "versions/" and "rollouts/". Both branches of a transaction are checked. A lease is checked by the keys
// that are currently attached to it.
bool needs_operator(const Request& request, std::span<const std::string> prefixes,
                    const store::LeaseTable& leases, const BelongsTo& belongs_to);

}  // namespace outrider::api
