#include "cli/demo/stage.h"

#include <cerrno>
#include <cstdlib>
#include <fstream>

#include <nlohmann/json.hpp>
#include <sys/socket.h>
#include <unistd.h>

#include "base/json/document.h"
#include "base/units.h"
#include "base/uv/acceptor.h"

namespace outrider::cli::tour {
namespace {

std::size_t observed_by(const Ledger& ledger, const char* counter) {
    const HttpResponse response = ask(ledger.port, {.path = "/control"});
    check(response.status == 200, ledger.process.name() + " does not respond");
    return json::parse_document(response.body).at("observed").at(counter).get<std::size_t>();
}

// Reserves a port by binding a socket to it. A TCP socket that is bound but does not listen refuses
// connections, and SO_REUSEADDR still lets the intended server listen on the port.
std::optional<int> bound_socket(int type, Port port) {
    const int fd = ::socket(AF_INET, type | SOCK_CLOEXEC, 0);
    if (fd < 0) return std::nullopt;
    const int reuse = type == SOCK_STREAM ? 1 : 0;
    ::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &reuse, sizeof reuse);
    const auto address = uv::SocketAddress::parse("127.0.0.1", port);
    if (::bind(fd, address->raw(), address->size()) == 0) return fd;
    ::close(fd);
    return std::nullopt;
}

bool is_free_for_udp(Port port) {
    const std::optional<int> fd = bound_socket(SOCK_DGRAM, port);
    if (fd) ::close(*fd);
    return fd.has_value();
}

}  // namespace

std::size_t Ledger::executed() const {
    return observed_by(*this, "last_transfer");
}

std::size_t Ledger::refused_for_old_token() const {
    return observed_by(*this, "outdated_writes");
}

Stage::Stage() {
    std::error_code error;
    const std::filesystem::path parent = std::filesystem::temp_directory_path(error);
    check(!error, "cannot find a directory for temporary files; set TMPDIR to a writable directory");
    std::string name = std::filesystem::absolute(parent / "outrider-demo-XXXXXX");
    const bool created = ::mkdtemp(name.data()) != nullptr;
    check(created, "cannot write to " + parent.string() + "; set TMPDIR to a writable directory");
    directory_ = name;
}

Stage::~Stage() {
    processes_.clear();
    for (const auto& [port, fd] : reserving_sockets_)
        ::close(fd);
    std::error_code ignored;
    std::filesystem::remove_all(directory_, ignored);
}

std::string Stage::write_file(const std::string& name, const std::string& text) const {
    std::string path = directory_ / name;
    std::ofstream file(path);
    file << text << std::flush;
    check(file.good(), "cannot write " + path);
    return path;
}

Port Stage::reserve_port(Port wanted) {
    constexpr int kAttemptsMax = 100;
    for (int attempt = 0; attempt < kAttemptsMax; ++attempt) {
        const std::optional<int> fd = bound_socket(SOCK_STREAM, attempt == 0 ? wanted : Port{0});
        if (!fd) continue;
        const Port port = uv::local_address(*fd).port();
        // The port must be free for UDP too, which elections and gossip use.
        if (!reserving_sockets_.contains(port) && is_free_for_udp(port)) {
            reserving_sockets_[port] = *fd;
            return port;
        }
        ::close(*fd);
    }
    throw ScenarioFailure{.reason = "cannot find a free port on 127.0.0.1"};
}

Process& Stage::start(Launch launch) {
    Process& process = processes_.emplace_back(directory_, std::move(launch));
    process.start();
    return process;
}

Ledger Stage::start_ledger(const std::string& name, const std::vector<std::string>& options) {
    const Port port = reserve_port();
    std::vector<std::string> arguments{"ledger", "--quiet", "--initial=1000000000", "--listen",
                                       loopback(port)};
    arguments.insert(arguments.end(), options.begin(), options.end());
    Process& process = start({.name = name, .arguments = arguments});
    wait_for(name + " to serve", [&] { return ask(port, {.path = "/healthz"}).status == 200; });
    return {.process = process, .port = port};
}

Sidecar Stage::start_sidecar(SidecarPlan plan) {
    const Port port = reserve_port(plan.wanted_port);
    const Port admin_port = reserve_port(plan.wanted_admin_port);
    plan.variables["NODE_NAME"] = plan.name;
    plan.variables["PORT"] = std::to_string(port);
    plan.variables["ADMIN_PORT"] = std::to_string(admin_port);
    const std::string file = write_file(plan.name + ".toml", plan.config);
    Process& process =
        start({.name = plan.name, .arguments = {"run", "-c", file}, .variables = plan.variables});
    return {.process = process, .port = port, .admin_port = admin_port};
}

void Stage::wait_for(const std::string& event, FunctionRef<bool()> has_happened) {
    const Instant deadline = uv::read_clock() + kPatience;
    while (!has_happened()) {
        check(uv::read_clock() < deadline,
              fmt::format("timed out after {} waiting for {}", to_string(kPatience), event));
        nap();
        for (Process& process : processes_) {
            const std::optional<int> code = process.exit_code();
            if (!code || !process.is_server()) continue;
            throw ScenarioFailure{.reason = fmt::format("{} exited with code {}:\n{}", process.name(), *code,
                                                        process.output())};
        }
    }
}

void Stage::wait_until_ready(const Sidecar& sidecar) {
    wait_for(sidecar.process.name() + " to become ready",
             [&] { return ask(sidecar.admin_port, {.path = "/ready"}).status == 200; });
}

Tally Stage::finish(const Load& load) {
    wait_for("the last response", [&] { return load.finished(); });
    return load.tally();
}

}  // namespace outrider::cli::tour
