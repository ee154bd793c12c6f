// Finds the alerts about leadership groups, for find_alerts(). Each function appends its alerts to `out`.
#pragma once

#include <vector>

#include "config/settings/settings.h"
#include "proxy/leadership/leadership.h"
#include "proxy/telemetry/alert.h"

namespace outrider::proxy {

// Reports missing leaders, silent voters, wrong secrets, and the problems of Leases and cold standbys.
void add_group_alerts(std::vector<Alert>& out, const Leadership& leadership,
                      const config::Settings& settings);

// Reports what the replication positions show: lost writes, or that no member is current enough to lead.
void add_position_alerts(std::vector<Alert>& out, const Leadership::View& group);

// Reports a fencing token that may be too low, because the members' clocks disagreed.
void add_token_alert(std::vector<Alert>& out, const Leadership::View& group);

}  // namespace outrider::proxy
