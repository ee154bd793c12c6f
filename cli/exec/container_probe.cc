#include "cli/exec/container_probe.h"

#include <csignal>

#include <fcntl.h>
#include <unistd.h>

#include "cli/exec/supervisor.h"
#include "proxy/health/cluster_health.h"

namespace outrider::cli {

bool ContainerProbe::poll() {
    const Instant now = loop_.now();
    if (now >= timeout_at_) kill_command();
    if (now < due_at_ || command_pid_ != 0 || request_.in_flight()) return passes_;

    // Repeat a failing probe every second instead of at its configured interval, because the group's requests
    // wait until the probe passes.
    due_at_ = now + (passes_ ? check_.interval : std::chrono::seconds(1));
    timeout_at_ = now + check_.timeout;
    if (!check_.command.empty()) {
        run_command();
        return passes_;
    }

    const auto address = *uv::SocketAddress::to_connect("localhost", static_cast<std::uint16_t>(check_.port));
    request_ = proxy::start_probe(loop_, check_,
                                  {address.text(), address, std::make_shared<proxy::EndpointHealth>()}, {},
                                  [this](proxy::ProbeResult result, const std::string&, const std::string&) {
                                      if (result != proxy::ProbeResult::kUnknown)
                                          on_result(result == proxy::ProbeResult::kPassed);
                                  });
    return passes_;
}

// As in kubelet, a failure to fork counts neither as a success nor as a failure of the probe.
void ContainerProbe::run_command() {
    const pid_t pid = ::fork();
    if (pid < 0) return;
    ::setpgid(pid, pid);
    command_pid_ = pid;
    if (pid != 0) return;

    for (const int fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
        ::dup2(::open("/dev/null", O_RDWR | O_CLOEXEC), fd);
    execute(check_.command);
    ::_exit(kExitNotFound);
}

void ContainerProbe::kill_command() const {
    if (command_pid_ != 0) ::kill(-command_pid_, SIGKILL);
}

void ContainerProbe::on_reaped(pid_t pid, int status) {
    if (pid != command_pid_) return;
    command_pid_ = 0;
    on_result(status == 0);
}

void ContainerProbe::on_result(bool passed) {
    if (passed != passes_) {
        ++contrary_results_;
        const std::uint32_t needed = passed ? check_.healthy_after : check_.unhealthy_after;
        if (contrary_results_ < needed) return;
    }
    passes_ = passed;
    contrary_results_ = 0;
}

}  // namespace outrider::cli
