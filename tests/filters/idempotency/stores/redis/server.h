// Runs a real Redis server for a test, as a separate process with a free loopback port and its own directory.
#pragma once

#include <cstdint>
#include <filesystem>
#include <string>
#include <vector>

#include <sys/types.h>

#include "config/settings/settings.h"

namespace outrider::idempotency::test {

class RedisServer {
  public:
    // Starts the server, and waits until it is ready. `options` go on its command line, such as
    // "--requirepass", "x".
    explicit RedisServer(std::vector<std::string> options = {});

    // Starts a Sentinel with these lines of configuration.
    static RedisServer sentinel(const std::vector<std::string>& lines);

    ~RedisServer();
    RedisServer(RedisServer&& other) noexcept;
    RedisServer(const RedisServer&) = delete;
    RedisServer& operator=(const RedisServer&) = delete;

    std::uint16_t port() const { return port_; }
    config::HostPort address() const { return {"127.0.0.1", port_}; }

    // Starts the server again after kill().
    void start();

    // Sends SIGKILL, and waits until the process is gone.
    void kill();

    // Sends SIGSTOP, and waits until the process has stopped.
    void pause();

    void resume();

    // Sends one command on a new connection, and returns the reply as text. Each element of an array
    // is one line.
    std::string ask(const std::vector<std::string>& words, const std::string& password = {}) const;

  private:
    struct Bare {};
    explicit RedisServer(Bare) {}
    void make_directory();

    std::filesystem::path directory_;
    std::vector<std::string> command_;

    // The message that the server prints once it is ready.
    std::string ready_;

    std::uint16_t port_ = 0;
    pid_t pid_ = -1;
    int output_ = -1;
};

}  // namespace outrider::idempotency::test
