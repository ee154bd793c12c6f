// The interface of a key store, which keeps idempotency keys and their responses. Each [store.NAME] is one
// Store, and every worker has its own StoreClient. rules/rules.h defines the states of a key.
//
// A request claims its key with claim(). If the result is Forward, the request owns the key. The owner calls
// the service, and then reports the outcome with settle().
//
// A duplicate of a request in flight is parked: it waits inside the store, whichever worker or sidecar sent
// the first request. So callers get only final results.
//
// Invariants
//   * Each claim() and each settle() gets exactly one callback, on the client's loop, inside a Loop::Event,
//     and never before the function has returned. The Claimant must live until that callback or close().
//   * A Claimant has at most one call outstanding.
//   * on_claim_result(Forward) comes after the claim is durable. on_settled() comes after the report is
//     durable or its write has failed.
//   * A store that is unavailable reports StoreFailed within a bounded time.
//   * Waiters and queues are bounded. At the bound the result is StoreFull, Conflict or StoreFailed.
#pragma once

#include <atomic>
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
#include "filters/idempotency/rules/key.h"
#include "filters/idempotency/rules/rules.h"
#include "filters/idempotency/stores/missed_writes.h"

namespace outrider::idempotency {

// A request with a key implements this interface to receive the store's results.
class Claimant {
  public:
    // Delivers the result of claim(), which is never Wait. For StoreFailed and StoreFull, the claimant
    // applies the route's on_store_error.
    virtual void on_claim_result(const ClaimResult& result) = 0;

    // Delivers the result of settle(). `durable` is false if the report did not reach the store in time. The
    // key may then become "unknown", after a restart or when its lease expires.
    virtual void on_settled(Settled settled, bool durable) = 0;

    // The store sets this before on_claim_result() if the request was parked. The caller clears it.
    bool waited = false;

    // The store sets this before on_settled() if the owner has reported an error, but the service has
    // committed a mark with a response (OnLostOwner::kExactlyOnce).
    std::optional<Replay> response_of_mark;

    // The StoreClient points this at its own state while a call is outstanding. The claimant must not change
    // the pointer.
    void* store_slot = nullptr;

  protected:
    ~Claimant() = default;
};

// An owner sends one of three reports. This one says that a complete response arrived.
struct Completed {
    Completion completion;
};

// The request was not executed, so a retry may claim the key.
struct Released {};

// The request was sent, but no complete response arrived. Its outcome is unknown.
struct Aborted {
    UnknownReason why = UnknownReason::kAborted;
    std::string recorded{};  // see RareFacts
};

using Report = std::variant<Completed, Released, Aborted>;

// One thread's client of a store. Only that thread may use it.
class StoreClient {
  public:
    virtual ~StoreClient() = default;

    // Tries to claim the request's key; Claimant::on_claim_result() follows. The client copies `request` and
    // `policy`. `arrived` is the loop time from which wait_timeout counts.
    virtual void claim(Claimant& claimant, const KeyedRequest& request, const IdempotencyPolicy& policy,
                       Instant arrived) = 0;

    // Stops an outstanding claim() from waiting. The claimant still gets its result: Conflict if the request
    // was parked, and otherwise any result, even Forward.
    virtual void cancel_request(Claimant& claimant) = 0;

    // Reports the outcome of a forwarded request; Claimant::on_settled() follows. Call this once for each
    // Forward, with that result's `owner`.
    virtual void settle(Claimant& claimant, const Digest& key, const Owner& owner, Report report) = 0;

    // With content-based deduplication, `end_user` is one sender of requests (rules/rules.h). This call
    // reports that the user sent a write that claims no key. That write "invalidates" the user's earlier
    // writes, whose responses are then no longer replayed. The store writes only if the user has a live key.
    // `done` runs later. Returns false, and never calls `done`, if the store is down or overloaded.
    virtual bool invalidate(const Digest& end_user, std::function<void(bool recorded)> done) = 0;

    // Cancels all outstanding callbacks. Call it before the loop ends; the client does nothing afterwards.
    virtual void close() = 0;
};

// Describes one key for the admin endpoint. KeyState (rules/rules.h) explains the members.
struct KeyView {
    Digest id;
    KeyLabel label;
    KeyFacts facts;
    KeyPhase phase = KeyPhase::kAbsent;
    UnknownReason why{};       // only if unknown
    std::uint16_t status = 0;  // 0 unless done and known
    bool replayable = false;   // the response is stored
    std::uint64_t generation = 0;
    WallTime claimed{};
    WallTime attempt_end{};
    WallTime expires{};
    std::optional<WallTime> lease_end;  // only if in flight
    std::uint64_t response_bytes = 0;   // only if replayable

    // Only Redis sets this. It starts each new entry at the same generation, so only the token tells a key's
    // claims apart.
    OwnerToken token{};

    // Has a value if this is the note of a key that has expired without a review
    // (proxy/server/review_list.h). The note has an id of its own, and this is the key's.
    std::optional<Digest> expired_key{};

    // Returns true if the key is done, but its stored 5xx has blocked a retry (rules/rules.h).
    bool needs_review() const { return phase == KeyPhase::kDone && facts.review == Review::kNeeded; }
};

// Holds what a key has stored for its retries.
struct KeyResponse {
    std::uint16_t status = 0;

    // The response is still encoded (response_codec.h). It is null if the key has none, or is absent.
    std::shared_ptr<const StoredResponse> response{};

    // The service has committed a call of outrider.mark() that proves the request's effect.
    bool marked = false;
};

// Selects keys for an operator. A key must match all the members that are set.
struct KeyQuery {
    // A key that needs review matches both kDone and kUnknown.
    std::optional<KeyPhase> phase;

    // This is the key as its client sent it; see KeyLabel::key.
    std::optional<std::string> key;

    // The cursor is empty for the first page, and is then the previous page's KeyPage::cursor.
    std::string cursor;

    // Unless this is empty, a key must be one of these. Only for a store that shares_key_searches(), and not
    // together with `key`.
    std::vector<std::string> any_key{};
};

// One step of a listing. A step does a bounded amount of work, so it may be empty although more steps follow.
// A key that matches throughout the listing is in at least one page. The order is not defined.
struct KeyPage {
    std::vector<KeyView> keys;
    std::string cursor;  // empty after the last step
};

// Warns that a local store, at its present rate, cannot keep all keys and responses for their TTL.
struct Shortage {
    // This is true if the disk is too small, and false if the memory is.
    bool of_disk = false;

    // The store will be full after this time. Zero means that it is full already.
    Duration full_in{};

    std::uint64_t used_bytes = 0;
    std::uint64_t limit_bytes = 0;

    // A limit of this size would suffice at the present rate.
    std::uint64_t needed_bytes = 0;
};

// Tells a store from all others, and from a successor that has lost its keys.
struct StoreIdentity {
    std::string id;  // random; empty if not known
    WallTime created{};
};

// Distinguishes a PostgreSQL database from its copies, which have the same StoreIdentity.
struct StoreDatabase {
    std::string name;
    WallTime started{};  // the server's last start
};

// Says why a shared store has never worked for this process.
struct StartProblem {
    std::string sentence;

    // The server responds, but refuses the login, or does not have the schema. Waiting alone will not help.
    bool refused = false;
};

// Describes a store's health and size, for the admin endpoint and its alerts.
struct StoreStatus {
    std::string kind;  // memory, log, redis or postgres

    // If the store is not `ok`, then `problem` is a sentence that says why.
    bool ok = true;
    std::string problem;

    StoreIdentity identity;

    // Only a PostgreSQL that has just responded sets this.
    std::optional<StoreDatabase> database;

    // Says why a store that responds keeps failing to delete its expired keys, or is empty.
    std::string cleanup_problem;

    // Each sentence says why a working store may lose keys.
    std::vector<std::string> risks;

    // Each sentence gives evidence that the store has lost keys.
    std::vector<std::string> damage;

    // Counts the keys whose outcome is unknown, including those that need review. The value is unset if the
    // store could not count them.
    std::optional<std::uint64_t> unknown;

    // The two counts of keys are valid only if `counted` is true, as it is for the kinds memory and log.
    bool counted = false;
    std::uint64_t in_flight = 0;
    std::uint64_t done = 0;

    // Counts the duplicates that this process has parked.
    std::uint64_t waiting = 0;

    // With Redis and PostgreSQL, these count the workers' clients, and those of them that are connected.
    unsigned clients = 0;
    unsigned connected = 0;

    // These are the store's memory and its limit. A limit of 0 means that none is known.
    std::uint64_t memory_bytes = 0;
    std::uint64_t memory_bytes_max = 0;

    // True if a Redis master evicts keys when it reaches its memory limit, instead of rejecting writes.
    bool server_evicts_keys = false;

    // With kind log, these are the size of all the store's files, and the number of the log's segments.
    std::uint64_t disk_bytes = 0;
    std::uint64_t segments = 0;

    std::optional<WallTime> oldest;  // the oldest key's claim time

    // These describe the file system of a log, with all its other files. Both are 0 if it reports no size.
    std::uint64_t volume_bytes = 0;
    std::uint64_t volume_bytes_max = 0;

    std::uint64_t disk_bytes_max = 0;  // the limit for disk_bytes

    // This is true if a local store works, but has no capacity for new keys. `problem` says why.
    bool full = false;

    std::optional<Shortage> shortage;

    // These are set if a full store has evicted responses or keys within their TTL. Everything younger than
    // the given age is still stored. Only kind memory evicts keys.
    std::optional<Duration> responses_kept_for;
    std::optional<Duration> keys_kept_for;
};

// Points at the metrics that one thread writes for a store. A null metric is not recorded.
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

inline constexpr std::size_t kNoteBytesMax = 1 << 20;

// Replaces the text of a note, provided that it is still `expected`.
struct NoteSwap {
    std::string expected;
    std::string text;

    // The store may delete the note after this time.
    Duration life{};
};

// A store is created and destroyed on the main thread, and outlives its clients.
class Store {
  public:
    virtual ~Store() = default;

    // Creates the client of the calling thread, which must run `loop`. Only that thread may write `metrics`.
    // A client does not use wal_sync.
    virtual std::unique_ptr<StoreClient> connect(uv::Loop& loop, const StoreMetrics& metrics) = 0;

    // Returns true once that many clients have ended their first attempt to connect, with or without success.
    // The sidecar's readiness waits for this. Any thread may call it.
    virtual bool has_tried_connecting(unsigned /*clients*/) const { return true; }

    // Returns nullopt once the store has worked. The main thread calls this.
    virtual std::optional<StartProblem> start_problem() const { return std::nullopt; }

    // Tests cheaply whether this process can use a shared store. The main thread calls this. `done` runs on
    // that thread, perhaps at once.
    virtual void probe(const std::function<void(bool passed)>& done) { done(/*passed=*/true); }

    // Counts the reports that no request waits for, and that the clients still try to store. A drain waits
    // for them. Any thread may call it.
    virtual std::uint64_t backlog() const { return 0; }

    // Returns the bytes of keys and responses in the memory of this process. Any thread may call it.
    virtual std::uint64_t local_memory() const { return 0; }

    // Replaces the passwords of the store's settings for all later logins. Open connections stay, so a wrong
    // password fails no request while they last. The main thread calls this.
    virtual void set_passwords(const Passwords& /*passwords*/) {}

    // The admin endpoint calls the next functions on the main thread. `done` runs later on that thread,
    // exactly once. An Error says why the store could not answer.

    // Looks up one key. A key that does not exist is no error: its view has the phase kAbsent.
    virtual void inspect(const Digest& key, std::function<void(Result<KeyView>)> done) = 0;

    // Reads one key's response. Unlike a retry, this never changes the key.
    virtual void read_response(const Digest& key, std::function<void(Result<KeyResponse>)> done) = 0;

    // Reads the next page of the keys that match `query`. An invalid cursor is an error.
    virtual void list(const KeyQuery& query, std::function<void(Result<KeyPage>)> done) = 0;

    // Returns true if one listing for this many keys (KeyQuery::any_key) costs less than a listing for each.
    virtual bool shares_key_searches(std::size_t /*keys*/, std::optional<KeyPhase>) const { return false; }

    // Applies an operator's decision about a key. The result is kResolved only after the change is durable.
    virtual void resolve(const Digest& key, const Resolution& resolution,
                         std::function<void(Result<Resolved>)> done) = 0;

    // Reports the store's health. The work is bounded, so a timer may call this function.
    virtual void status(std::function<void(StoreStatus)> done) = 0;

    // A "note" is a text that a store keeps beside its keys, without interpreting it. An absent note is
    // empty. A name has only letters, digits and dashes. A swap reports false if another process has come
    // first. Call these two only once the store has no start_problem().
    virtual void read_note(const std::string& name, std::function<void(Result<std::string>)> done) = 0;
    virtual void swap_note(const std::string& name, const NoteSwap& swap,
                           std::function<void(Result<bool>)> done) = 0;

    // This is true while the routes of this process would not find the store's keys, and so must claim none.
    std::atomic<bool> refuses_routes = false;

    // This is true while that is not known yet, because the store was down when the process started.
    std::atomic<bool> awaits_check_of_routes = false;

    // All workers note here the writes that this store may have failed to record.
    MissedWrites missed_writes;

    // This is the longest TTL of any route that has used the store. Lost keys matter for so long. Only the
    // main thread uses this member.
    Duration longest_ttl{};
};

}  // namespace outrider::idempotency
