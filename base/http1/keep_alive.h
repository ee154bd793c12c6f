// Follows what a server announces about the life of a connection: "Keep-Alive: timeout=5, max=100" (RFC 2068
// section 19.7.1.1). Node, Apache and Tomcat send this field.
//
// A request that crosses the server's close has an unknown outcome. So each limit here lies a little below
// the announced one, and the client closes first. A malformed parameter announces nothing.
#pragma once

#include <cstdint>

#include "base/http/message.h"
#include "base/time.h"

namespace outrider::http {

class KeepAliveLimits {
  public:
    // Call this with each final response head of one connection. An announcement lasts until the next one.
    void on_response(const Head& head);

    // Returns false if the server's limits leave no room for another request on this connection.
    bool allows_request() const { return requests_left_ != 0 && idle_max_ != Duration(0); }

    // Returns how long the client may keep the connection idle, or Duration::max() if the server has
    // announced no timeout.
    Duration idle_max() const { return idle_max_; }

  private:
    Duration idle_max_ = Duration::max();
    std::uint64_t requests_left_ = UINT64_MAX;
};

}  // namespace outrider::http
