#include "cli/demo/common.h"

#include <cerrno>
#include <cstdio>
#include <utility>

#include <unistd.h>

#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "cli/common/admin_client.h"

namespace outrider::cli {

namespace {
using namespace std::chrono_literals;
namespace fs = std::filesystem;

constexpr Duration kReadyTimeout = 10s;
constexpr Duration kReadyPoll = 20ms;
}  // namespace

volatile std::sig_atomic_t interrupted = 0;

void catch_signals() {
    std::signal(SIGPIPE, SIG_IGN);
    for (const int signum : {SIGINT, SIGTERM, SIGHUP})
        std::signal(signum, [](int) { interrupted = 1; });
}

void leave_pod() {
    ::unsetenv("OUTRIDER_SOCKET");
}

HttpResponse send_request(std::uint16_t port, std::string method, std::string path, std::string body,
                          std::string fields) {
    const auto response = http_call({"127.0.0.1", port}, {.method = std::move(method),
                                                          .path = std::move(path),
                                                          .fields = std::move(fields),
                                                          .body = std::move(body),
                                                          .timeout = 10s});
    return response ? *response : HttpResponse{};
}

std::uint16_t free_port(std::uint16_t wanted) {
    for (const std::uint16_t port : {wanted, std::uint16_t{0}}) {
        const auto address = uv::SocketAddress::parse("127.0.0.1", port);
        const auto fd = uv::open_listening_socket(*address, false);
        if (!fd) continue;
        const std::uint16_t got = uv::local_address(*fd).port();
        ::close(*fd);
        return got;
    }
    return wanted;
}

bool becomes_ready(std::uint16_t admin, Child& sidecar, Duration extra_wait) {
    for (Duration waited{}; waited < kReadyTimeout + extra_wait && interrupted == 0; waited += kReadyPoll) {
        const auto response = admin_call({"127.0.0.1", admin}, "GET", "/ready", 1s);
        if (response && response->status == 200) return true;
        if (ended(sidecar)) return false;
        delay_for(kReadyPoll);
    }
    return false;
}

int demo_failed(const std::string& reason) {
    std::fprintf(stderr, "outrider demo: %s\n", reason.c_str());
    return 1;
}

DemoFolder::DemoFolder() {
    std::string name = (fs::temp_directory_path() / "outrider-demo-XXXXXX").string();
    if (::mkdtemp(name.data()) != nullptr) {
        path = name;
    } else {
        demo_failed("no temporary folder: " + uv::error_text(-errno));
    }
}

DemoFolder::~DemoFolder() {
    std::error_code ignored;
    if (!path.empty()) fs::remove_all(path, ignored);
}

}  // namespace outrider::cli
