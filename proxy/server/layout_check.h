// Keeps a sidecar from starting with routes that would not find the keys in their stores. It compares the
// routes with each store's note (key_layouts.h), and keeps that note up to date. Runs on the main thread.
//
// A refused sidecar stays unready, and its requests with a key in that store get 503. It asks the store
// again from time to time, because the keys may expire, or another replica may be allowed to give them up.
//
// Invariants
//   * Routes that were accepted are never refused later. A reload has a check of its own, so its routes are
//     only recorded, unless the sidecar is still waiting to be accepted.
//   * A store that is down does not keep the sidecar from serving. The check follows when it works, and
//     until then the store counts as down, unless its note has been unreadable five times.
//   * A note in another format is never changed.
#pragma once

#include <cstdint>
#include <functional>
#include <list>
#include <optional>
#include <string>

#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "proxy/server/stores.h"

namespace outrider::proxy {

class LayoutCheck {
  public:
    // `on_change` runs when settled() or refusal() may have changed. `stores` must outlive this object.
    LayoutCheck(uv::Loop& loop, const Stores& stores, unsigned workers, std::function<void()> on_change);
    ~LayoutCheck();

    // Follows the configuration in use, whose stores must be open. A repeated `generation` is ignored.
    void configure(const config::Settings& settings, std::uint64_t generation);

    // Accepts the present routes, or before the first configure() those of that call: `--allow keys`.
    void allow();

    // Returns false until each store has been checked, or has been found not to work.
    bool settled() const;

    // Returns true if a store has begun to work after the start, and its first check has not ended.
    bool is_due() const;

    // Returns why the routes are refused, or an empty string.
    std::string refusal() const;

    // Returns true if the routes are refused because of this store, to which they have added no key.
    bool refuses(const std::string& store) const;

  private:
    class Watch;

    void mark_stores();
    void publish();

    uv::Loop& loop_;
    const Stores& stores_;
    const unsigned workers_;
    const std::function<void()> on_change_;
    std::optional<std::uint64_t> generation_;
    bool allowed_ = false;
    std::list<Watch> watches_;
};

}  // namespace outrider::proxy
