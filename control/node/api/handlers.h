// Creates the handlers of the API. Each handler deletes itself when its HTTP stream closes.
#pragma once

#include "control/node/api/api_call.h"

namespace outrider::node {

// Chooses the transport and the handler from the request's head (api_router.cc). With `pages_only` it serves
// no API call.
ApiCall* route_request(ApiServer& server, http::ServerStream& client, bool pages_only);

// api_unary.cc
ApiCall* new_unary_call(CallSetup setup);
// api_range.cc
ApiCall* new_range_call(CallSetup setup);
// api_members.cc
ApiCall* new_member_call(CallSetup setup);
ApiCall* new_move_leader_call(CallSetup setup);
// api_streams.cc
ApiCall* new_watch_call(CallSetup setup);
ApiCall* new_keep_alive_call(CallSetup setup);
// api_elections.cc
ApiCall* new_campaign_call(CallSetup setup);
ApiCall* new_observe_call(CallSetup setup);
// api_fleet.cc
bool is_fleet_request(const http::RequestHead& head);
ApiCall* new_fleet_call(CallSetup setup);
// api_backup.cc
ApiCall* new_backup_call(CallSetup setup);

}  // namespace outrider::node
