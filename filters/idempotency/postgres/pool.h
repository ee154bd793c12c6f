// Runs the connections to PostgreSQL that the workers of one store share, on a thread of its own. Each worker
// is one client of the pool.
//
// Each connection costs the server a process, so their number must not grow with the workers. A connection
// opens when its first client comes. The statements of all its clients share its batches.
//
// Invariants
//   * A client always uses the same connection. Replies and changes of that connection reach the client in
//     the order in which they happened.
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

// Holds the state that all threads of one PostgreSQL store share.
struct StoreState {
    explicit StoreState(const config::StoreSettings& configured)
        : settings(configured), password(configured.postgres_url.password), problems(configured.name) {}

    // Reports a success to `problems`, but only while all workers are connected. One connection's success
    // says nothing about a worker whose connection is down.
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

    // Assigns a connection to a new client, and returns its number for submit(). `on_connect` gets true or
    // false after each attempt to connect. It also gets the result of the latest earlier attempt, if there
    // was one.
    std::size_t add_client(std::function<void(bool)> on_connect);

    // Runs a statement on a connection from add_client(). `done` gets the rows or a Failure, also if the
    // connection is down or its queue is full.
    void submit(std::size_t connection, Statement statement, std::function<void(Reply)> done);

  private:
    class SharedConnection;

    StoreState& state_;
    std::atomic<std::size_t> clients_{0};
    uv::Loop loop_;
    std::vector<std::unique_ptr<SharedConnection>> connections_;  // null: no client yet

    // The thread is declared last, because it uses the other members from its start.
    std::thread thread_;
};

}  // namespace outrider::idempotency::postgres
