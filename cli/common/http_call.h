// Runs one http::fetch() for a command, and blocks until the fetch has ended.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "base/http2/fetch.h"
#include "base/result.h"
#include "config/settings/settings.h"

namespace outrider::cli {

struct HttpCallOptions {
    tls::Options tls{};
    // Unless this is empty, a response with a different Server field is an error.
    std::string_view server{};
    std::function<http::FetchStep(std::string_view)> on_body{};  // as in http::FetchSink
};

struct HttpResponse {
    int status = 0;
    std::string body;
};

// Takes the request's authority from `address`.
Result<HttpResponse> http_call(const config::HostPort& address, http::FetchRequest request,
                               const HttpCallOptions& options = {});

// Does the same on the caller's loop, without blocking.
using HttpCallDone = std::function<void(Result<HttpResponse>)>;
http::Fetch start_http_call(uv::Loop& loop, const config::HostPort& address, http::FetchRequest request,
                            const HttpCallOptions& options, const HttpCallDone& done);

}  // namespace outrider::cli
