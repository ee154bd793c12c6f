// What the demonstrations share: processes on free ports of loopback, and a temporary folder for their files.
#pragma once

#include <csignal>
#include <cstdint>
#include <filesystem>
#include <string>

#include "base/time.h"
#include "cli/child_process.h"

namespace outrider::cli {

constexpr const char* kSelf = "/proc/self/exe";

// Set by SIGINT, SIGTERM and SIGHUP. Every loop of a demonstration looks at it, so that it always cleans up.
extern volatile std::sig_atomic_t interrupted;
void catch_signals();

struct Answer {
    int status = 0;  // 0: none came
    std::string body;
};

// One request to loopback; waits at most 10 s. `fields`: more of the head, each with its line's end.
Answer ask(std::uint16_t port, std::string method, std::string path, std::string body = {},
           std::string fields = {});

// The wanted port, or another free one.
std::uint16_t free_port(std::uint16_t wanted);

// Waits until the sidecar is ready. False: it ended, or 10 s more than `patience` have passed.
bool becomes_ready(std::uint16_t admin, Child& sidecar, Duration patience = {});

// Says why on stderr; 1.
int demo_failed(const std::string& reason);

// Made when it is constructed, and deleted with all its files at the end. An empty path: it could not be made.
struct DemoFolder {
    DemoFolder();
    ~DemoFolder();
    DemoFolder(const DemoFolder&) = delete;
    DemoFolder& operator=(const DemoFolder&) = delete;
    std::filesystem::path path;
};

}  // namespace outrider::cli
