// Declares what the server needs from its admin interface. proxy/admin implements it, and cli joins the two.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "base/uv/tcp_stream.h"
#include "config/settings/settings.h"
#include "proxy/telemetry/alert.h"

namespace outrider::proxy {

class AdminInterface {
  public:
    virtual ~AdminInterface() = default;

    virtual Result<void> listen(const config::AdminSettings& settings) = 0;
    virtual void close() = 0;
    virtual std::string address_text() const = 0;
    virtual bool listens_on(const uv::SocketAddress& address) const = 0;  // before close()
    // Returns the present alerts, worst first.
    virtual std::vector<Alert> alerts() = 0;
};

}  // namespace outrider::proxy
