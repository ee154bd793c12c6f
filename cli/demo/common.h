// Holds what the demonstrations share: processes on free loopback ports, and a temporary folder for their
// files.
#pragma once

#include <csignal>
#include <cstdint>
#include <filesystem>
#include <string>

#include "base/time.h"
#include "cli/common/child_process.h"
#include "cli/common/http_call.h"

namespace outrider::cli {

constexpr const char* kSelf = "/proc/self/exe";

// SIGINT, SIGTERM and SIGHUP set this. Every loop of a demonstration checks it, so that cleanup always runs.
extern volatile std::sig_atomic_t interrupted;
void catch_signals();
// In a pod, the demonstration's sidecars must not take the admin socket of the real one.
void leave_pod();

// Sends one request to loopback, and waits at most 10 s. `fields` has extra header lines, each with its CRLF.
// The status is 0 if no response came.
HttpResponse send_request(std::uint16_t port, std::string method, std::string path, std::string body = {},
                          std::string fields = {});

// Returns the wanted port, or another free one.
std::uint16_t free_port(std::uint16_t wanted);

// Waits until the sidecar is ready. Returns false if the sidecar exits, or after 10 s plus `extra_wait`.
bool becomes_ready(std::uint16_t admin, Child& sidecar, Duration extra_wait = {});

// Prints the reason on stderr, and returns 1.
int demo_failed(const std::string& reason);

// Creates a temporary folder, and deletes it with all its files on destruction. `path` is empty if creation
// failed.
struct DemoFolder {
    DemoFolder();
    ~DemoFolder();
    DemoFolder(const DemoFolder&) = delete;
    DemoFolder& operator=(const DemoFolder&) = delete;
    std::filesystem::path path;
};

}  // namespace outrider::cli
