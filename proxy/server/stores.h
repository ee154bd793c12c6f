// Opens and closes the process's idempotency stores, by name. The snapshots that use a store, and the
// workers' clients, share its ownership. A store that a reload has removed is closed when they have all
// released it. That happens on the main thread, so that no directory is opened while its former store still
// has the lock.
//
// A directory or a table in memory cannot be handed over while requests are in flight. So a reload may add
// and remove stores, but changes only the secrets of an open one. Adding a store that is still open continues
// it. The encryption keys belong to the snapshot; this class passes changed passwords on.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/metrics/metrics.h"
#include "base/result.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "filters/idempotency/store.h"

namespace outrider::proxy {

class Stores final {
  public:
    // The main thread and the workers check this often whether a removed store is still in use.
    static constexpr Duration kCloseCheckInterval = std::chrono::milliseconds(100);
    // Polling also works for mounted secrets, which swap a directory behind a symlink.
    static constexpr Duration kPasswordFileInterval = std::chrono::seconds(1);

    // Both arguments must outlive this object.
    Stores(uv::Loop& main_loop, Registry& metrics) : loop_(main_loop), metrics_(metrics) {}

    // Refuses a change that an open store cannot follow. An error begins with the store's key.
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
        idempotency::Passwords passwords;  // in use
        std::string password_problem{};    // logged already
        bool removed = false;
    };
    class StepTimer final : public Timer {
      public:
        explicit StepTimer(std::function<void()> step) : step_(std::move(step)) {}

      private:
        void on_timeout(Instant) override { step_(); }
        const std::function<void()> step_;
    };

    void close_removed();
    void refresh_passwords();

    uv::Loop& loop_;
    Registry& metrics_;
    std::map<std::string, Entry> stores_;
    StepTimer close_timer_{[this] { close_removed(); }};
    StepTimer password_timer_{[this] { refresh_passwords(); }};
};

}  // namespace outrider::proxy
