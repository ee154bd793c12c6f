// Shares among all links of a store what they need to reach its master: the choice of the Sentinels, the
// nodes of a cluster, the passwords, and the roots for TLS.
#pragma once

#include <functional>
#include <memory>
#include <mutex>
#include <vector>

#include "base/tls/options.h"
#include "base/uv/loop.h"
#include "filters/idempotency/redis/sentinel_choice.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

// Any thread may use it.
class RedisMaster {
  public:
    // While it exists, `changed` is called on the thread of `loop` after a change of master or passwords. It
    // is made and destroyed on that thread.
    class Subscription {
      public:
        Subscription(RedisMaster& master, uv::Loop& loop, std::function<void()> changed);
        ~Subscription();
        Subscription(const Subscription&) = delete;
        Subscription& operator=(const Subscription&) = delete;

      private:
        friend RedisMaster;
        RedisMaster& master_;
        uv::Loop& loop_;
        const std::shared_ptr<std::function<void()>> changed_;
    };

    // Without Sentinels the choice is the url's first host, and never changes.
    explicit RedisMaster(const config::StoreSettings& settings);

    MasterChoice get() const;
    void set(MasterChoice choice);

    // Lists the servers that are the master or can redirect to it: the url's hosts, and then the known nodes
    // of their cluster. With Sentinels the list is empty.
    std::vector<config::HostPort> entries() const;
    void set_nodes(std::vector<config::HostPort> nodes);

    Passwords passwords() const;
    void set_passwords(const Passwords& passwords);

    // Returns how to secure a connection to a server or a Sentinel.
    tls::Options tls_for(const config::StoreSettings& settings, const config::HostPort& server) const;
    // These roots replace those of the system.
    void set_roots(std::shared_ptr<const tls::Identity> roots);

  private:
    void notify() const;

    mutable std::mutex mutex_;
    const std::vector<config::HostPort> seeds_;  // empty with Sentinels
    MasterChoice choice_;
    Passwords passwords_;
    std::vector<config::HostPort> nodes_;
    std::shared_ptr<const tls::Identity> roots_;
    std::vector<const Subscription*> subscriptions_;
};

}  // namespace outrider::idempotency
