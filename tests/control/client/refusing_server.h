// A fake server that responds to every request with the same text after a fixed delay, and counts the
// requests. Only the status call gets a real response, at once, as from a node without a leader. The server
// runs its own threads.
#pragma once

#include <condition_variable>
#include <mutex>
#include <string>
#include <utility>

#include "base/time.h"
#include "tests/control/client/scripted_server.h"

namespace outrider::client::test {

class RefusingServer {
  public:
    RefusingServer(std::string response, Duration after)
        : response_(std::move(response)), after_(after), server_([this](int, const std::string& head) {
              if (head.starts_with("POST /v3/maintenance/status"))
                  return http("200 OK", R"({"header":{"cluster_id":"1"}})");
              std::unique_lock lock(mutex_);
              ++requests_;
              return told_.wait_for(lock, after_, [this] { return over_; }) ? std::string() : response_;
          }) {}
    ~RefusingServer() {
        {
            const std::lock_guard lock(mutex_);
            over_ = true;
        }
        told_.notify_all();
    }
    RefusingServer(const RefusingServer&) = delete;
    RefusingServer& operator=(const RefusingServer&) = delete;

    std::string endpoint() const { return server_.endpoint(); }
    int requests() {
        const std::lock_guard lock(mutex_);
        return requests_;
    }

    static std::string http(const std::string& status, const std::string& body) {
        return "HTTP/1.1 " + status +
               "\r\nContent-Type: application/json\r\nContent-Length: " + std::to_string(body.size()) +
               "\r\n\r\n" + body;
    }
    static std::string no_leader() {
        return http("503 Service Unavailable",
                    R"({"error":"etcdserver: no leader","message":"etcdserver: no leader","code":14})");
    }

  private:
    const std::string response_;
    const Duration after_;
    std::mutex mutex_;
    std::condition_variable told_;
    bool over_ = false;
    int requests_ = 0;

    // Declared last so that it stops first: its threads use the other members.
    ScriptedServer server_;
};

}  // namespace outrider::client::test
