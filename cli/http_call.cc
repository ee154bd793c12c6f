#include "cli/http_call.h"

#include <memory>
#include <utility>

#include "base/uv/loop.h"
#include "config/syntax.h"

namespace outrider::cli {

Result<HttpResponse> http_call(const config::HostPort& address, http::FetchRequest request,
                               const HttpCallOptions& options) {
    request.authority = config::is_unix_socket(address.host) ? "localhost" : config::to_string(address);
    request.fields += "User-Agent: outrider-cli\r\nConnection: close\r\n";
    uv::Loop loop;
    Result<HttpResponse> response = HttpResponse{};
    const auto on_head = [&](const http::ResponseHead& head) {
        if (options.server.empty() || head.value_of("Server") == options.server)
            return http::FetchStep::kContinue;
        response = Error{"another web server does"};
        return http::FetchStep::kStop;
    };
    const auto on_done = [&](http::FetchResult& result) {
        if (result.failure) {
            response = Error{result.failure->reason};
        } else if (response) {
            response = HttpResponse{result.head.status, std::move(result.body)};
        }
        loop.stop();
    };
    const http::Fetch call =
        http::fetch(loop, {std::make_shared<http::NamedHost>(loop, address.host, address.port), options.tls},
                    std::move(request), {on_head, options.on_body, on_done});
    loop.run();
    return response;
}

}  // namespace outrider::cli
