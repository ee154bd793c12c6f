// Runs a real control plane for a test. Each member is a process with its own directory and free loopback
// ports.
//
// The members are Debian's etcd-server. If the environment variable OUTRIDER_CONTROL holds the path of the
// `outrider` program, they are Outrider control-plane nodes instead.
#pragma once

#include <cstdint>
#include <filesystem>
#include <string>
#include <thread>
#include <vector>

#include <sys/types.h>

namespace outrider::client::test {

class ServerCluster {
  public:
    // Starts `size` members, and waits until each reports that it is ready.
    explicit ServerCluster(std::size_t size);
    ~ServerCluster();
    ServerCluster(const ServerCluster&) = delete;
    ServerCluster& operator=(const ServerCluster&) = delete;

    std::size_t size() const { return members_.size(); }

    // Returns "host:port" for each member, in order.
    std::vector<std::string> endpoints() const;

    // Sends SIGKILL, and waits until the process is gone.
    void kill(std::size_t member);

    // Starts a killed member with its old data, and waits until it is ready.
    void start(std::size_t member);

    // Sends SIGSTOP, and waits until the process has stopped.
    void pause(std::size_t member);

    void resume(std::size_t member);

  private:
    struct Member {
        std::vector<std::string> command;
        std::uint16_t client_port = 0;
        std::uint16_t peer_port = 0;
        pid_t pid = -1;
        int output = -1;

        // Once the member is ready, this thread copies its output to `log`. Read `log` only after the join.
        std::thread reader;
        std::string log;
    };
    void launch(Member& member);
    std::vector<std::string> etcd_command(std::size_t member) const;
    std::vector<std::string> outrider_command(std::size_t member) const;
    bool wait_ready(Member& member);
    void end(Member& member);

    // The message that a member prints once it is ready.
    std::string ready_;

    std::filesystem::path directory_;
    std::vector<Member> members_;
};

}  // namespace outrider::client::test
