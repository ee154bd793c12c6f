// The load generator's command-line options. The text that `--help` prints is in load_options.cc.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include <sys/types.h>

namespace outrider::bench {

// Whether requests carry an Idempotency-Key, and which.
enum class Keys : std::uint8_t {
    kNone,
    kUnique,  // unique across processes
    // The generator cycles through keys_in_pool keys, which are the same in each process.
    kPool,
};

enum class Mode : std::uint8_t {
    // This is a closed loop, an open loop (rate > 0) or a fixed count (requests > 0).
    kLoad,
    kIdle,  // used once, then kept open
    kWait,  // awaiting a response
    kDrip,  // request headers are incomplete
};

struct LoadOptions {
    Mode mode = Mode::kLoad;
    std::uint16_t port = 0;
    std::string path = "/0";
    unsigned connections = 1;
    unsigned depth = 1;  // requests outstanding on one connection
    double seconds = 2;
    double warmup = 0.4;
    double rate = 0;             // total requests per second
    std::uint64_t requests = 0;  // fixed count; no warm-up
    std::string slow_path;
    unsigned slow_every = 0;    // every Nth request is slow
    unsigned extra_fields = 0;  // added to each request
    std::string body;           // empty for a GET
    std::string content_type = "text/plain";
    bool chunked = false;  // frame that body as chunks
    // Each "########" in `path` becomes the request's number modulo this value; 0 = off.
    std::uint64_t numbers = 0;
    Keys keys = Keys::kNone;
    std::uint64_t keys_in_pool = 0;
    unsigned drip_bytes = 200;  // header bytes sent at once
    // One more byte follows at this interval; 0 = none.
    unsigned drip_every_ms = 0;
    std::vector<pid_t> pids;  // whose CPU time is reported
};

// On invalid options, prints the reason or the usage and exits with code 2. For --help, exits with code 0.
LoadOptions parse_load_options(int argc, char** argv);

}  // namespace outrider::bench
