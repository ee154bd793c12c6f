// Sends one HTTP request for a command, and blocks until the response is complete or the timeout.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/time.h"
#include "config/settings.h"

namespace outrider::cli {

struct HttpCall {
    std::string method;
    std::string path;
    std::string body;
    std::string fields{};  // extra header lines, with CRLF
    Duration connect{};
    Duration silence{};  // read timeout
    Duration timeout{};  // for the whole call
    // Unless this is empty, a response with a different Server field is an error.
    std::string_view server{};
    tls::Options tls{};
};
// Receives the body as it arrives; returning false aborts the call.
using HttpSink = std::function<bool(int status, std::string_view piece)>;

// Returns the status. `localhost` is 127.0.0.1; other names are resolved.
Result<int> http_call(const config::HostPort& address, const HttpCall& call, HttpSink sink);

}  // namespace outrider::cli
