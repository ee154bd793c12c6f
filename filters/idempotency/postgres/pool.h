// The connections that the workers of one store share, and the thread that runs them.
//
// Each connection costs the server a process, so their number must not grow with the workers. A connection
// opens when its first client comes. The statements of all its clients share its batches.
//
// Invariants
//   * A client keeps its connection, and gets its replies and the connection's changes in their order.
//   * The pool has at most max_connections - 1 connections. The main thread has the last one.
#pragma once

#include <atomic>
#include <cstddef>
#include <functional>
#include <memory>
#include <thread>
#include <vector>

#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "filters/idempotency/postgres/connection.h"
#include "filters/idempotency/postgres/problem.h"
#include "filters/idempotency/shared/counts.h"

namespace outrider::idempotency::postgres {

// All threads of a store share this.
struct StoreState {
    explicit StoreState(const config::StoreSettings& of)
        : settings(of), password(of.postgres_url.password), problems(of.name) {}

    // One connection's success says nothing about a worker whose connection is down.
    void succeeded(bool stored_new_key) {
        if (counts.connected == counts.clients) problems.on_success(stored_new_key);
    }

    const config::StoreSettings settings;
    Password password;
    ProblemLog problems;
    SharedCounts counts;
};

// Any thread may call a pool. The callbacks run on the pool's thread, and the destructor drops them.
class Pool {
  public:
    // `state` must outlive the pool, which records its problems there.
    explicit Pool(StoreState& state);
    ~Pool();

    // Returns the number of a new client's connection. `on_connect` learns whether the last attempt to
    // connect has succeeded, and then each further one.
    std::size_t add_client(std::function<void(bool)> on_connect);
    // A refusal of the connection comes as a Failure.
    void submit(std::size_t connection, Statement statement, std::function<void(Reply)> done);

  private:
    class Shared;

    StoreState& state_;
    std::atomic<std::size_t> clients_{0};
    uv::Loop loop_;
    std::vector<std::unique_ptr<Shared>> connections_;  // null: no client yet
    std::thread thread_;                                // last: it uses the others
};

}  // namespace outrider::idempotency::postgres
