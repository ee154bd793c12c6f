#include "cli/common/admin_client.h"

#include <CLI/CLI.hpp>

#include "base/bytes.h"
#include "base/uv/acceptor.h"
#include "config/load_admin.h"
#include "config/text/source.h"
#include "config/text/syntax.h"
#include "proxy/server/pod.h"

namespace outrider::cli {

namespace {

constexpr std::size_t kBodyMax = 32 << 20;

std::string check_address(const std::string& text) {
    return error_message(admin_address({text, {}}));
}

http::FetchRequest admin_request(const std::string& method, const std::string& path, Duration timeout) {
    return {.method = method,
            .path = path,
            .fields = kAdminField,
            .timeout = timeout,
            .body_bytes_max = kBodyMax};
}

}  // namespace

void add_admin_options(CLI::App& command, AdminTarget& target) {
    auto* address =
        command
            .add_option(
                "--admin", target.address,
                "Admin endpoint, host:port or unix:/path (default $OUTRIDER_SOCKET, or 127.0.0.1:9901)")
            ->check(check_address);
    command.add_option("-c,--config", target.config_path, "Take the admin endpoint from this configuration")
        ->excludes(address);
}

Result<config::HostPort> admin_address(const AdminTarget& target) {
    if (!target.address.empty()) {
        if (config::is_unix_socket(target.address)) return config::parse_endpoint(target.address);
        const std::size_t colon = target.address.rfind(':');
        const auto port =
            colon == std::string::npos ? std::nullopt : parse_decimal(target.address.substr(colon + 1));
        if (!port || *port == 0 || *port > 65535)
            return Error{"'" + target.address + "' is neither host:port nor unix:/path"};
        std::string host = target.address.substr(0, colon);
        if (host.size() > 2 && host.front() == '[') host = host.substr(1, host.size() - 2);
        return config::HostPort{host, static_cast<std::uint16_t>(*port)};
    }
    if (!target.config_path.empty()) return config::load_admin_address(target.config_path);
    const auto socket = proxy::admin_socket(config::process_environment());
    if (!socket) return socket.error();
    return socket->value_or(config::AdminSettings().listen);
}

config::HostPort reachable_address(config::HostPort address) {
    if (address.host == "::") address.host = uv::fit_to_machine(*uv::SocketAddress::parse("::", 0)).ip();
    if (address.host == "0.0.0.0") address.host = "127.0.0.1";
    if (address.host == "::") address.host = "::1";
    return address;
}

Result<HttpResponse> admin_call(const config::HostPort& address, const std::string& method,
                                const std::string& path, Duration timeout) {
    return http_call(reachable_address(address), admin_request(method, path, timeout),
                     {.server = "outrider"});
}

http::Fetch start_admin_call(uv::Loop& loop, const config::HostPort& address, const std::string& method,
                             const std::string& path, Duration timeout, const HttpCallDone& done) {
    return start_http_call(loop, reachable_address(address), admin_request(method, path, timeout),
                           {.server = "outrider"}, done);
}

}  // namespace outrider::cli
