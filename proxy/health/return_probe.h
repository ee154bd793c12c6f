// Finds out whether a restarted application responds at one endpoint. It runs on the main thread.
//
// An http or grpc health check decides, if the cluster has one. Otherwise a connection alone proves too
// little: a port forwarder accepts and closes, and gunicorn listens before a worker has loaded the
// application. An invented request could have effects. So the probe connects, sends nothing for 100 ms, and
// then sends FIN. The application responds if it closes the connection only then, since it must have accepted
// and read it. A health check on another port says nothing about the endpoint's own port, so such a
// connection follows it.
#pragma once

#include <chrono>
#include <cstdint>

#include "base/http2/fetch.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "proxy/health/endpoint_address.h"

namespace outrider::proxy {

class ReturnProbe {
  public:
    ReturnProbe() = default;
    ReturnProbe(const ReturnProbe&) = delete;
    ReturnProbe& operator=(const ReturnProbe&) = delete;
    // The loop must run one more turn afterwards.
    ~ReturnProbe();

    // Does nothing while the last try is in flight.
    void try_once(uv::Loop& loop, const config::ClusterSettings& cluster, const EndpointAddress& endpoint);
    bool responded() const { return responded_; }

  private:
    class Connection;
    enum class End : std::uint8_t { kEarly, kResponded, kReset, kIgnored };
    void on_end(End end);

    http::Fetch check_;
    Connection* connection_ = nullptr;  // deletes itself after close()
    // Doubles whenever it expires, so that a slow server gets enough time in the end.
    Duration close_timeout_ = std::chrono::seconds(1);
    bool check_passed_ = false;
    bool was_reset_ = false;
    bool responded_ = false;
};

}  // namespace outrider::proxy
