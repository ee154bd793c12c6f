// Turns PostgreSQL's errors into sentences that say what to do, and logs them once for all threads.
#pragma once

#include <atomic>
#include <cstdint>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "base/time.h"

namespace outrider::idempotency::postgres {

// The version of schema.sql that this code calls.
inline constexpr std::uint32_t kSchemaVersion = 3;

struct Problem {
    enum class Kind : std::uint8_t {
        kOther,
        kDiskFull,
        kStatement,  // one statement's values caused it
    };
    std::string sentence;
    Kind kind = Kind::kOther;
};

// `where` is the server's host and port. Messages lose their control characters, and long ones their end.

// `message` is libpq's text for a failed connect, which names each host.
Problem connect_problem(std::string_view message);
// `message` must be the error's primary text. Its detail may quote a client's key.
Problem server_problem(std::string_view where, std::string_view sqlstate, std::string_view message);
Problem lost_problem(std::string_view where, std::string_view message);
Problem slow_problem(std::string_view where);
Problem hung_commit_problem(std::string_view where);
Problem read_only_problem(std::string_view where);
Problem version_problem(std::string_view where, std::uint64_t version);

// Holds the current problem of a store's workers. Each sentence is logged at most once a minute, and a
// problem that was logged gets a line when it ends. Any thread may use it.
class ProblemLog {
  public:
    explicit ProblemLog(std::string store) : store_(std::move(store)) {}

    void on_problem(const Problem& problem, Instant now);
    // Only a new key shows that a full disk has room again: replays and releases need none.
    void on_success(bool stored_new_key);
    // Returns an empty string if there is no problem.
    std::string current() const;

  private:
    const std::string store_;
    std::atomic<bool> failing_{false};  // spares successes the mutex
    mutable std::mutex mutex_;
    Problem current_;
    bool logged_ = false;
    std::set<std::string> recent_;  // logged in this minute
    Instant minute_end_ = Instant::min();
};

}  // namespace outrider::idempotency::postgres
