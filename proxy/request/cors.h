// Adds CORS fields to the responses that have not passed the application's own middleware.
#pragma once

#include "filters/filter.h"

namespace outrider::proxy {

// Lets a page of another origin read the response to a request with a key. The application has allowed that
// origin in its response to the preflight (Fetch standard, "CORS protocol"). Other requests get no field.
void allow_origin(filters::Context& context);

}  // namespace outrider::proxy
