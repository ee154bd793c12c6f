// Opens and closes the process's idempotency stores, by name. The snapshots that use a store, and the
// workers' clients, share its ownership. A store that a reload has removed is closed when they have all
// released it. That happens on the main thread, so that no directory is opened while its former store still
// has the lock.
//
// A directory or a table in memory cannot be handed over while requests are in flight. So a reload may add
// and remove stores, but cannot change an open one. Adding a store that is still open continues it.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/metrics/metrics.h"
#include "base/result.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "filters/idempotency/store.h"

namespace outrider::proxy {

class Stores final : private Timer {
  public:
    // The main thread and the workers check this often whether a removed store is still in use.
    static constexpr Duration kCloseCheckInterval = std::chrono::milliseconds(100);

    // Both arguments must outlive this object.
    Stores(uv::Loop& main_loop, Registry& metrics) : loop_(main_loop), metrics_(metrics) {}

    // Refuses a change to an open store. An error is a sentence that begins with the store's key.
    Result<void> check(const std::vector<config::StoreSettings>& wanted) const;
    // Opens all new stores and removes those that are not wanted. After an error nothing has changed.
    Result<void> open(const std::vector<config::StoreSettings>& wanted);
    // These two leave out the removed stores.
    std::shared_ptr<idempotency::Store> find(const std::string& name) const;
    std::vector<std::string> names() const;
    // Finds out whether the store has a key that has not expired. A store that fails, or that has more pages
    // than `steps_left`, may have one. `done` runs once, unless the loop ends first.
    void may_hold_keys(const std::string& name, const std::function<void(bool)>& done,
                       const std::string& cursor = {}, unsigned steps_left = 1000) const;
    // Sums Store::backlog() over all open stores.
    std::uint64_t backlog() const;

  private:
    struct Entry {
        config::StoreSettings settings;
        std::shared_ptr<idempotency::Store> store;
        bool removed = false;
    };
    void on_timeout(Instant now) override;

    uv::Loop& loop_;
    Registry& metrics_;
    std::map<std::string, Entry> stores_;
};

}  // namespace outrider::proxy
