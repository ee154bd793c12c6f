// Keeps the endpoints of one DNS name up to date, from its A and AAAA records.
// policy::DnsRefresh decides when to resolve. Runs on the main thread.
//
// At most one lookup is in flight. Destroying the object ends the lookups, and no callback follows.
#pragma once

#include <cstdint>
#include <functional>
#include <set>
#include <string>
#include <vector>

#include "base/callback_scope.h"
#include "base/uv/loop.h"
#include "base/uv/resolver.h"
#include "proxy/discovery/dns_refresh.h"

namespace outrider::proxy {

class DnsSource final : private Timer {
  public:
    // `cluster` is for the log. `on_result` runs after each lookup, learns whether endpoints() has changed,
    // and must not destroy the object.
    DnsSource(uv::Loop& loop, uv::Resolver& resolver, std::string cluster, std::string name,
              std::uint16_t port, std::function<void(bool changed)> on_result);

    // Takes the cluster's endpoints that refuse connections or fail their checks.
    void set_unhealthy(const std::set<std::string>& unhealthy);

    const std::string& name() const { return name_; }
    const std::vector<std::string>& endpoints() const { return refresh_.endpoints(); }
    bool attempted() const { return attempted_; }
    // Empty if the last lookup succeeded.
    const std::string& failure() const { return failure_; }

  private:
    void on_timeout(Instant) override { resolve(); }
    void resolve();
    void on_resolution(const uv::Resolution& resolution);

    uv::Loop& loop_;
    uv::Resolver& resolver_;
    const std::string cluster_;
    const std::string name_;
    const std::uint16_t port_;
    const std::function<void(bool)> on_result_;
    policy::DnsRefresh refresh_;
    CallbackScope lookups_;
    bool in_flight_ = false;
    bool attempted_ = false;
    std::string failure_;
};

}  // namespace outrider::proxy
