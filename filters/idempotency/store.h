// A store keeps idempotency keys. Each [store.NAME] is one Store, and every worker has its own client.
//
// A store meets the caller's obligations in rules/table.h: it persists records before their effects. It also
// parks duplicates of a request in flight, whichever worker or sidecar sent the first. So callers get only
// final results.
//
// Invariants
//   * Each arrive() and each settle() gets exactly one callback, on the client's loop, inside a Loop::Event,
//     and never before the function has returned. The Claimant must live until that callback or close().
//   * A Claimant has at most one operation outstanding.
//   * on_claim_result(Forward) comes after the claim is durable. on_settled() comes after the report is
//     durable or its write has failed.
//   * A store that is unavailable reports StoreFailed within a bounded time.
//   * Waiters and queues are bounded. At the bound the result is StoreFull, Conflict or StoreFailed.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "base/metrics/metrics.h"
#include "base/result.h"
#include "base/time.h"
#include "base/uv/loop.h"
#include "filters/idempotency/missed_writes.h"
#include "filters/idempotency/rules/key.h"
#include "filters/idempotency/rules/rules.h"

namespace outrider::idempotency {

// One request that has a key.
class Claimant {
  public:
    // The result is never Wait. The caller applies the route's on_store_error to StoreFailed and StoreFull.
    virtual void on_claim_result(const ClaimResult& result) = 0;
    // `durable` is false if the report did not reach the store in time. The key then becomes "unknown" after
    // a restart or when its lease expires.
    virtual void on_settled(Settled settled, bool durable) = 0;

    // The store sets this before on_claim_result() if the request was parked. The caller clears it.
    bool waited = false;
    // The store client owns this while an operation is outstanding.
    void* store_slot = nullptr;

  protected:
    ~Claimant() = default;
};

// An owner's reports, which map to completed(), released() and aborted() in rules.h.
struct Completed {
    Completion completion;
};
struct Released {};
struct Aborted {};
using Report = std::variant<Completed, Released, Aborted>;

// One thread's client of a store. Only that thread may use it.
class StoreClient {
  public:
    virtual ~StoreClient() = default;

    // Claims the request's key. `arrived` is the loop time from which wait_timeout counts.
    virtual void arrive(Claimant& claimant, const KeyedRequest& request, const IdempotencyPolicy& policy,
                        Instant arrived) = 0;
    // Abandons an arrive(). The claimant still gets a result soon: Conflict if it was parked, else any
    // result.
    virtual void cancel_request(Claimant& claimant) = 0;
    // Reports the outcome of a Forward. The owner calls this once.
    virtual void settle(Claimant& claimant, const Digest& key, const Owner& owner, Report report) = 0;
    // Reports a write of a person that claims none of that person's keys (rules/rules.h). The store writes
    // only if the person has a live key. Returns false if the store is down; otherwise `done` runs later.
    virtual bool overtake(const Digest& person, std::function<void(bool recorded)> done) = 0;
    // Cancels all outstanding callbacks. Call it before the loop ends; the client does nothing afterwards.
    virtual void close() = 0;
};

// A key as an operator sees it.
struct KeyView {
    Digest id;
    KeyLabel label;
    KeyPhase phase = KeyPhase::kAbsent;
    UnknownReason why{};       // unknown
    std::uint16_t status = 0;  // done; 0 if not known
    bool replayable = false;   // done
    std::uint64_t generation = 0;
    WallTime claimed{};
    WallTime attempt_end{};
    WallTime expires{};
    std::optional<WallTime> lease_end;  // in flight
    std::uint64_t response_bytes = 0;   // done and replayable
};

// Selects keys for an operator. A key must match all the members that are set.
struct KeyQuery {
    std::optional<KeyPhase> phase;
    std::optional<std::string> key;  // KeyLabel::key
    std::string cursor;              // empty, or KeyPage::cursor
};

// One step of a listing. A step does a bounded amount of work, so it may be empty although more steps follow.
// A key that matches throughout the listing is in at least one page. The order is not defined.
struct KeyPage {
    std::vector<KeyView> keys;
    std::string cursor;  // empty after the last step
};

// At its present rate a local store cannot keep all keys and responses for their window.
struct Shortage {
    bool of_disk = false;  // else of memory
    Duration full_in{};    // 0: full already
    std::uint64_t used_bytes = 0;
    std::uint64_t limit_bytes = 0;
    std::uint64_t needed_bytes = 0;
};

struct StoreStatus {
    std::string kind;  // memory | log | redis | postgres
    bool ok = true;
    std::string problem;  // a sentence, unless ok
    // Sentences about settings with which a working store may lose keys, or about a log's damaged files.
    std::vector<std::string> risks;
    // Unset if the store could not count them.
    std::optional<std::uint64_t> unknown;
    // Only kinds memory and log count their other keys.
    bool counted = false;
    std::uint64_t in_flight = 0;
    std::uint64_t done = 0;
    std::uint64_t waiting = 0;  // requests parked, of this process
    unsigned clients = 0;       // redis: threads that serve requests
    unsigned connected = 0;     // redis: clients that are connected
    std::uint64_t memory_bytes = 0;
    // 0 if the store has no known limit.
    std::uint64_t memory_bytes_max = 0;
    std::uint64_t disk_bytes = 0;    // log
    std::uint64_t segments = 0;      // log
    std::optional<WallTime> oldest;  // the oldest key's claim time
    // These describe the file system of a log, with all its other files. Both are 0 if it reports no size.
    std::uint64_t volume_bytes = 0;
    std::uint64_t volume_bytes_max = 0;
    std::uint64_t disk_bytes_max = 0;  // log
    // A local store that works has no room for new keys. `problem` says why.
    bool full = false;
    std::optional<Shortage> shortage;
    // A full store has given up responses or keys within their window. It still has all that are younger.
    std::optional<Duration> responses_kept_for;
    std::optional<Duration> keys_kept_for;  // memory
};

// The store's own threads write these metrics, and a scrape reads them.
struct StoreMetrics {
    Histogram* seconds = nullptr;   // idempotency_store_seconds{store}, without parked time
    Histogram* wal_sync = nullptr;  // wal_sync_seconds{log}: log only
    Counter* errors = nullptr;      // idempotency_store_errors_total{store}
};

// The passwords with which a shared store logs in. An empty one means that there is none.
struct Passwords {
    std::string server{};    // from url or password_file
    std::string sentinel{};  // sentinel_password
    friend bool operator==(const Passwords&, const Passwords&) = default;
};

// A store is created and destroyed on the main thread, and outlives its clients.
class Store {
  public:
    virtual ~Store() = default;

    // Creates a client; call it on the thread of `loop`. `metrics` belong to that thread; wal_sync is unused.
    virtual std::unique_ptr<StoreClient> connect(uv::Loop& loop, const StoreMetrics& metrics) = 0;

    // True once this many clients have connected or failed their first attempt. Any thread may call it.
    virtual bool settled(unsigned /*clients*/) const { return true; }
    // Counts the reports that no request waits for, and that the clients still try to store. A drain waits
    // for them. Any thread may call it.
    virtual std::uint64_t backlog() const { return 0; }

    // Replaces the passwords of the store's settings for all later logins. Open connections stay, so a wrong
    // password fails no request while they last. The main thread calls this.
    virtual void set_passwords(const Passwords& /*passwords*/) {}

    // The admin endpoint calls these on the main thread. `done` runs later on that thread, exactly once.
    virtual void inspect(const Digest& key, std::function<void(Result<KeyView>)> done) = 0;
    virtual void list(const KeyQuery& query, std::function<void(Result<KeyPage>)> done) = 0;
    // The result is kResolved only after the resolution is durable.
    virtual void resolve(const Digest& key, Resolution resolution,
                         std::function<void(Result<Resolved>)> done) = 0;
    // Does a bounded amount of work, so that a timer may call it.
    virtual void status(std::function<void(StoreStatus)> done) = 0;

    MissedWrites missed_writes;
};

}  // namespace outrider::idempotency
