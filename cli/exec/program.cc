#include "cli/exec/program.h"

#include <cerrno>
#include <csignal>
#include <new>

#include <sys/mman.h>
#include <unistd.h>

#include "base/uv/loop.h"
#include "cli/exec/descendants.h"

namespace outrider::cli {

Result<std::unique_ptr<Program>> Program::start(const Launch& launch, Instant kill_at) {
    const pid_t wrapper = ::getpid();
    const auto others = descendants_of(wrapper);
    if (!others) return Error{"cannot read /proc"};

    void* const memory =
        ::mmap(nullptr, sizeof(Supervision), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED) return Error{uv::error_text(-errno)};
    std::unique_ptr<Program> program(new Program(*new (memory) Supervision));
    program->set_kill_at(kill_at);
    program->other_sessions_.insert(::getsid(0));
    for (const Descendant& other : *others)
        program->other_sessions_.insert(other.session);

    program->supervisor_ = ::fork();
    if (program->supervisor_ < 0) return Error{uv::error_text(-errno)};
    if (program->supervisor_ == 0) supervise(program->shared_, wrapper, launch);
    return program;
}

Program::~Program() {
    ::munmap(&shared_, sizeof shared_);
}

void Program::terminate(int number) {
    shared_.stop_signal = number;
    forward(SIGCONT);
}

void Program::kill() {
    if (supervisor_ == 0) return;
    // Kill the processes from here instead of relying on the supervisor's deadline, because the supervisor
    // may be frozen.
    if (const auto all = descendants_of(supervisor_); all && !all->empty()) {
        shared_.killed = true;
        signal_groups(*all, SIGKILL);
    }
    forward(SIGCONT);
}

void Program::forward(int number) {
    if (supervisor_ != 0) ::kill(supervisor_, number);
}

void Program::on_reaped(pid_t pid) {
    if (pid == supervisor_) supervisor_ = 0;
}

bool Program::check_gone() {
    if (supervisor_ != 0) return false;
    if (shared_.gone) return true;

    auto orphans = descendants_of(::getpid());
    if (!orphans) return false;
    std::erase_if(*orphans, [&](const Descendant& one) { return other_sessions_.contains(one.session); });
    signal_groups(*orphans, SIGKILL);
    return orphans->empty();
}

int Program::exit_code() const {
    if (shared_.start_error != 0) return kExitNotFound;
    return was_killed() ? kExitSignalBase + SIGKILL : shared_.exit_code.load();
}

std::string Program::end_text(const std::string& why_killed) const {
    if (!shared_.gone) return "was killed because its supervisor process died";
    if (shared_.start_error != 0) return "could not start: " + uv::error_text(-shared_.start_error);
    if (!shared_.killed) return "exited with code " + std::to_string(shared_.exit_code);
    return "was killed because " + why_killed;
}

}  // namespace outrider::cli
