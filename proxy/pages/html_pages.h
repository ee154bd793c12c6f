// Builds the HTML pages of the admin UI. They share one style and one navigation bar, and forbid frames.
//
// Scripts draw the overview and the page of keys from the admin API's JSON. Every other page is its path's
// JSON, laid out here. Its numbers and times are readable as they are, and linked_page.js formats them like
// those of the other pages.
#pragma once

#include "proxy/reports/admin_reply.h"

namespace outrider::proxy {

// The build embeds these files.
extern const char* const kElementsScript;     // elements.js
extern const char* const kOverviewScript;     // overview_page.js
extern const char* const kLinkedScript;       // linked_page.js
extern const char* const kKeysScript;         // keys_page.js
extern const char* const kKeysResolveScript;  // keys_resolve.js

// Each of these embeds the data with which its script starts.
AdminReply overview_page(const Json& overview);
AdminReply keys_page(const Json& sidecar);

// Turns the reply into an HTML page if the request accepts HTML, and otherwise returns it unchanged.
AdminReply as_html(const AdminRequest& request, AdminReply reply);

}  // namespace outrider::proxy
