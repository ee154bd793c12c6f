// Owns the process's idempotency stores, by name. A store opens when a configuration first names it, and
// stays open until the process ends. A directory or a table in memory cannot be handed over while requests
// are in flight. So a reload may add stores, but changing one needs a restart.
#pragma once

#include <cstdint>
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

class Stores {
  public:
    // Both arguments must outlive this object.
    Stores(uv::Loop& main_loop, Registry& metrics) : loop_(main_loop), metrics_(metrics) {}

    // Refuses a change to an open store. An error is a sentence that begins with the store's key.
    Result<void> check(const std::vector<config::StoreSettings>& wanted) const;
    // Opens all new stores, or none.
    Result<void> open(const std::vector<config::StoreSettings>& wanted);
    // Looks among the open stores only.
    std::shared_ptr<idempotency::Store> find(const std::string& name) const;
    std::vector<std::string> names() const;
    // Sums Store::backlog() over all stores.
    std::uint64_t backlog() const;

  private:
    struct Entry {
        config::StoreSettings settings;
        std::shared_ptr<idempotency::Store> store;
    };
    uv::Loop& loop_;
    Registry& metrics_;
    std::map<std::string, Entry> stores_;
};

}  // namespace outrider::proxy
