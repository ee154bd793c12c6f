#include "cli/common/admin_client.h"

#include <CLI/CLI.hpp>

#include "base/address.h"
#include "base/bytes.h"
#include "base/terminal.h"
#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "config/load_admin.h"
#include "config/text/source.h"
#include "config/text/syntax.h"
#include "proxy/server/pod.h"

namespace outrider::cli {

namespace {

constexpr std::size_t kBodyMax = 32 << 20;

Result<config::HostPort> parse_admin_address(const std::string& text) {
    if (config::is_unix_socket(text)) return config::parse_endpoint(text);

    const auto address = split_host_port(text);
    if (!address || address->port == 0) return Error{"'" + text + "' is neither host:port nor unix:/path"};
    return *address;
}

std::string check_address(const std::string& text) {
    return error_message(admin_address({.address = text, .config_path = {}}));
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
                "Admin API address, host:port or unix:/path (default $OUTRIDER_SOCKET, or 127.0.0.1:9901)")
            ->check(check_address);
    command.add_option("-c,--config", target.config_path, "Read the admin API address from this config file")
        ->excludes(address);
}

Result<config::HostPort> admin_address(const AdminTarget& target) {
    if (!target.address.empty()) return parse_admin_address(target.address);
    if (!target.config_path.empty()) return config::load_admin_address(target.config_path);

    const auto socket = proxy::admin_socket(config::process_environment());
    if (!socket) return socket.error();
    return socket->value_or(config::AdminSettings().listen);
}

config::HostPort reachable_address(config::HostPort address) {
    // On a machine without IPv6, a sidecar treats [::] as 0.0.0.0.
    if (address.host == "::") address.host = uv::fit_to_machine(*uv::SocketAddress::parse("::", 0)).ip();
    if (address.host == "0.0.0.0") address.host = "127.0.0.1";
    if (address.host == "::") address.host = "::1";
    return address;
}

Result<HttpResponse> admin_call(const config::HostPort& address, const std::string& method,
                                const std::string& path, Duration timeout, std::string body) {
    http::FetchRequest request = admin_request(method, path, timeout);
    request.body = std::move(body);
    return http_call(reachable_address(address), request, {.server = "outrider"});
}

http::Fetch start_admin_call(uv::Loop& loop, const config::HostPort& address, const std::string& method,
                             const std::string& path, Duration timeout, const HttpCallDone& done) {
    return start_http_call(loop, reachable_address(address), admin_request(method, path, timeout),
                           {.server = "outrider"}, done);
}

int probe(const AdminTarget& target, const std::string& path, Duration timeout) {
    const auto address = admin_address(target);
    if (!address) return failed(address.error().message);
    const auto response = admin_call(*address, "GET", path, timeout);
    if (!response) return failed(unreachable_message(*address, response.error().message));
    std::string_view line = response->body;
    if (line.ends_with('\n')) line.remove_suffix(1);
    print_escaped_line(response->status == 200 ? stdout : stderr, line);
    return response->status == 200 ? 0 : 1;
}

std::string unreachable_message(const config::HostPort& address, const std::string& reason) {
    return "cannot reach Outrider at " + config::to_string(address) + ": " + reason;
}

int failed(const std::string& reason) {
    print_escaped_lines(stderr, "outrider: " + reason);
    return 1;
}

void delay_for(Duration delay) {
    uv::Loop loop;
    loop.after(delay, [&] { loop.stop(); });
    loop.run();
}

}  // namespace outrider::cli
