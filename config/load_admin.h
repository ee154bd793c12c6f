// Reads the admin address from a sidecar's file, for the commands that call a running sidecar.
//
// An operator's shell lacks the sidecar's environment variables, so mistakes inside other tables do not
// count. A file that is not a sidecar's is an error, because the default address may belong to another
// sidecar.
#pragma once

#include <string>

#include "base/result.h"
#include "config/settings/settings.h"

namespace outrider::config {

// An error is one printable diagnostic.
Result<HostPort> load_admin_address(const std::string& path);

}  // namespace outrider::config
