// Stores the highest token that this member has accepted, in one file for each group under [node] state. Runs
// on the main thread; another thread does the writes.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/result.h"
#include "base/task_thread.h"
#include "base/uv/loop.h"
#include "base/wal/files.h"

namespace outrider::proxy {

class TokenFiles {
  public:
    explicit TokenFiles(uv::Loop& loop) : loop_(loop) {}

    // Creates the directory, and locks it for this process.
    Result<void> open(const std::string& directory);
    // Returns 0 if this member has accepted no token.
    Result<std::uint64_t> read(const std::string& group) const;
    // Calls `done` from the loop, once the token is durable or the write has failed.
    void write(const std::string& group, std::uint64_t token, std::function<void(bool written)> done);
    // Waits for the writes in flight.
    void close() { writer_.reset(); }

  private:
    uv::Loop& loop_;
    std::string directory_;
    std::unique_ptr<wal::FileLock> lock_;
    std::unique_ptr<TaskThread> writer_;
};

}  // namespace outrider::proxy
