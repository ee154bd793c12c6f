// One run of the wrapper's program, with its supervisor (supervisor.h).
//
// The wrapper must be a subreaper with one thread. If the supervisor dies, the program's processes become the
// wrapper's children, and the wrapper kills them.
#pragma once

#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/result.h"
#include "cli/exec/supervisor.h"

namespace outrider::cli {

class Program {
  public:
    static Result<std::unique_ptr<Program>> start(const std::vector<std::string>& command,
                                                  leadership::Token token, Instant kill_at);
    ~Program();
    Program(const Program&) = delete;
    Program& operator=(const Program&) = delete;

    // The supervisor kills the program at this time of CLOCK_BOOTTIME, whatever the wrapper does.
    void set_kill_at(Instant at) { shared_.kill_at = at; }
    // Signals the first process, and after its end those that it has left behind.
    void terminate(int number);
    // Kills all of the program's processes.
    void kill();
    // Signals only the first process, because a server's workers may give the signal another meaning.
    void forward(int number);

    // Call this for each child that the wrapper has reaped.
    void on_reaped(pid_t pid);
    // Returns true once the first process has ended.
    bool exited() const { return shared_.exit_code >= 0; }
    // Returns true once all processes are gone. Kills those that have lost their supervisor.
    bool check_gone();

    // These two describe a program that is gone.
    int exit_code() const;
    std::string end_text(const std::string& why_killed) const;

  private:
    explicit Program(Supervision& shared) : shared_(shared) {}

    Supervision& shared_;
    pid_t supervisor_ = 0;  // 0: reaped
    // The wrapper may have inherited children, such as its sidecar. No process of the program is in their
    // sessions.
    std::set<pid_t> other_sessions_;
};

}  // namespace outrider::cli
