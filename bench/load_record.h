// Every request of an open loop as a line of a file, so that the reader can cut the run into phases and
// find exact quantiles of each.
//
// A line has the due time (nanoseconds of CLOCK_MONOTONIC), the nanoseconds from then to the response's end,
// and the status. Status 0 means a refused or lost connection, and -1 no response by the end of the run.
#pragma once

#include <cstdint>
#include <cstdio>
#include <memory>
#include <string>

namespace outrider::bench {

class RequestRecord {
  public:
    static constexpr int kLost = 0;
    static constexpr int kUnfinished = -1;

    // An empty path: records nothing. Ends the process when the file cannot be made.
    explicit RequestRecord(const std::string& path);

    void add(std::uint64_t due_ns, std::uint64_t ended_ns, int status);
    // Ends the process when not everything could be written.
    void close();

  private:
    struct Close {
        void operator()(std::FILE* file) const { std::fclose(file); }
    };
    std::unique_ptr<std::FILE, Close> file_;
};

}  // namespace outrider::bench
