// Reads the admin address from a sidecar's file, for the commands that call a running sidecar.
//
// An operator's shell lacks the sidecar's environment variables, so mistakes inside tables other than [admin]
// are ignored.
#pragma once

#include <string>

#include "base/result.h"
#include "config/settings/settings.h"

namespace outrider::config {

// Returns admin.listen, or its default. Fails with one printable line if the file is unreadable, or has a
// mistake in [admin] or at the top level. A file that does not configure a sidecar also fails, because the
// default address may belong to another sidecar.
Result<HostPort> load_admin_address(const std::string& path);

}  // namespace outrider::config
