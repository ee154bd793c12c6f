// Applies the workers' commands to a local store's keys, and to the duplicates that are parked until a key
// changes. Commands come in batches, called rounds, and each round needs only one write to the log. This
// class reads no clock and does no I/O. Its caller (local/engine.h) writes the records, and reports whether
// they are durable.
//
// To run a round:
//   * Call begin(), and then apply() for each command until full().
//   * Append records() to the log, and sync the log.
//   * Call committed() or failed(), and then take_replies().
// No effect is visible before take_replies(). So a duplicate never sees a response before it is durable.
//
// Invariants
//   * Each ClaimCommand, SettleCommand and InvalidateCommand gets exactly one reply, unless its client has
//     gone. The reply is never Wait.
//   * If a round's write fails, none of its claims gets Forward.
//   * Requests that wait for a failed claim get StoreFailed too; immediate retries would fail one by one.
//   * Records that could not be written (a response, a release) are remembered for up to kUnwrittenMax keys,
//     and rewrite() writes them later. This keeps a temporarily full disk from leaving those keys with an
//     unknown outcome.
//   * At most waiting_max requests are parked. A round exceeds round_bytes by at most one record.
#pragma once

#include <algorithm>
#include <compare>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <variant>
#include <vector>

#include "base/result.h"
#include "base/time.h"
#include "filters/idempotency/rules/table.h"
#include "filters/idempotency/rules/waiting.h"
#include "filters/idempotency/stores/local/clock_doubt.h"
#include "filters/idempotency/stores/local/forecast.h"
#include "filters/idempotency/stores/store.h"

namespace outrider::idempotency {

// Identifies a command by its client and that client's slot. A ticket is reused after the reply.
struct Ticket {
    std::uint32_t client = 0;
    std::uint32_t slot = 0;
    friend auto operator<=>(const Ticket&, const Ticket&) = default;
};

// Carries StoreClient::claim(). The reply is a ClaimResult.
struct ClaimCommand {
    KeyedRequest request;
    IdempotencyPolicy policy;
    OwnerToken token;
    Instant arrived{};
};

// Cancels the ClaimCommand with this ticket. Only a parked request gets a reply, which is Conflict.
struct CancelCommand {};

// Carries StoreClient::settle(). The reply is a SettledReply.
struct SettleCommand {
    Digest key;
    Owner owner;
    Report report;
};

// Carries StoreClient::invalidate(), which ends the replays for one sender under content-based deduplication.
// The replies to these commands keep their order, so the ticket needs no slot.
struct InvalidateCommand {
    Digest end_user;
};

// Drops all parked requests of this client. There is no reply.
struct ClientGone {};
struct Command {
    Ticket ticket;
    std::variant<ClaimCommand, CancelCommand, SettleCommand, InvalidateCommand, ClientGone> what;
};

// Holds the arguments of Claimant::on_settled().
struct SettledReply {
    Settled settled{};
    bool durable = true;
};

struct InvalidatedReply {};
struct Reply {
    Ticket ticket;
    Duration parked{};  // time spent parked
    std::variant<ClaimResult, SettledReply, InvalidatedReply> what;
    bool waited = false;  // it was parked
};

struct RoundLimits {
    TableLimits table{};
    std::size_t waiting_max = 10'000;
    bool log = true;  // false: write no records

    // A round is full() when its records have this size.
    std::size_t round_bytes = std::size_t{4} << 20;
};

class LocalRounds {
  public:
    // One begin() expires at most this many keys and leases, which takes about a millisecond.
    static constexpr std::size_t kStepsMax = 1024;

    // One list() returns at most kPageKeys keys, and reads at most kScanKeys keys and kScanBuckets buckets.
    // It finishes the bucket that it has begun, and takes about a millisecond.
    static constexpr std::size_t kPageKeys = 1000;
    static constexpr std::size_t kScanKeys = 1024;
    static constexpr std::size_t kScanBuckets = 65'536;

    // At most this many failed records are remembered, and they are written again after this delay.
    static constexpr std::size_t kUnwrittenMax = 65'536;
    static constexpr Duration kRewriteAfter = std::chrono::seconds(1);

    // set_wall() ignores smaller steps of the wall clock.
    static constexpr Duration kClockStep = std::chrono::seconds(1);

    // Returns the result for a request whose key or operation has left the table, or else nullopt. See
    // Archive::result_for().
    using AskArchive = std::function<std::optional<ClaimResult>(const ClaimRequest&, const IdempotencyPolicy&,
                                                                bool key_in_table)>;

    // `anchor` and `secret` go to the IdempotencyTable.
    // `ask_archive` is empty for a store without an archive.
    LocalRounds(const RoundLimits& limits, ClockAnchor anchor, std::uint64_t secret,
                AskArchive ask_archive = {});

    // Loads a record from the log, and fails if the record is malformed. Call this in log order, before the
    // first round.
    Result<void> recover(std::string_view bytes, std::uint64_t position, Instant now);

    // Describes the records that recover() has loaded.
    const ClockDoubt& clock_doubt() const { return clock_doubt_; }

    // Reports the wall clock. After a forward step or a suspend, a restart would expire the log's records too
    // early. So must_move() then asks for all keys to be written again.
    void set_wall(Instant now, WallTime wall);

    // Makes must_move() true until rewrite() has moved every key whose record is below `position`.
    void move_below(std::uint64_t position) { move_below_ = std::max(move_below_, position); }
    bool must_move() const;

    // Starts a round: expires keys and leases, and times out parked requests.
    void begin(Instant now);

    // Applies one command. Its records and its reply join the round, unless the request is parked.
    void apply(Command command);

    // Calls IdempotencyTable::restore(), and adds the key's record to the round.
    void restore(const Digest& key, const KeyState& state);

    // Returns what an operator's resolution would do, and for kResolved adds its record. The key changes only
    // in resolve(), so a failed write leaves the key as it was.
    Resolved propose(const Digest& key, const Resolution& resolution);

    // Adds the record that frees an archived key, whose earlier records may still be in the log.
    void propose_forgetting(const Digest& key) { write(ForgottenRecord{key}, {}); }

    // Applies a proposal that was kResolved, directly after committed(). This begins another round.
    void resolve(const Digest& key, const Resolution& resolution);

    // Starts a round without commands, in place of begin() and apply(). The round retries the failed records
    // that are due. It also moves about `move_bytes` of the oldest keys to the log's end, so that the first
    // segments can be deleted. Returns true if there are records, which the caller must then commit.
    bool rewrite(Instant now, std::size_t move_bytes);

    std::size_t record_bytes() const { return encoded_.size(); }

    // Returns true when the caller should apply no further command in this round.
    bool full() const { return encoded_.size() >= limits_.round_bytes; }

    // Returns the records to append, in order. They are valid until the round ends.
    std::vector<std::string_view> records() const;

    // Returns the number of this round's records. Without a log they are counted, but not encoded.
    std::size_t changes() const { return record_infos_.size(); }

    // Ends the round: all records are durable, starting at `first_position`. Call it for an empty round too.
    void committed(std::uint64_t first_position);

    // Ends the round after a failed write. `maybe_written` means that some records may be in the log anyway.
    void failed(bool maybe_written);

    // Appends the round's replies to `out`.
    void take_replies(std::vector<Reply>& out);

    // These return when begin() and rewrite(), respectively, have work even without commands. Nullopt means
    // never, and a time may be in the past.
    std::optional<Instant> next_due() const;
    std::optional<Instant> rewrite_due() const { return rewrite_at_; }

    // Records below this position are garbage. Nullopt means that all committed records are garbage.
    std::optional<std::uint64_t> low_water() const;

    // Describes a key for an operator. The state may also come from the archive.
    KeyView view_of(const Digest& key, const KeyState& state, Instant now) const;

    // Describes a key of the table. A missing key has the phase kAbsent.
    KeyView inspect(const Digest& key, Instant now) const;

    // Returns the next page of the table's keys. Keys with an unknown outcome, and those that need review,
    // come from an index; any other query scans all keys. The only error is an invalid cursor.
    Result<KeyPage> list(const KeyQuery& query, Instant now) const;

    // Fills in the members of `status` that describe the table and the parked requests.
    void describe(StoreStatus& status) const;

    const IdempotencyTable& table() const { return table_; }

    // The caller may change the table between two rounds.
    IdempotencyTable& table() { return table_; }
    const Demand& demand() const { return demand_; }
    WallTime wall_of(Instant t) const;
    std::uint64_t bytes() const { return table_.bytes(); }

    // Returns the number of failed records that wait for rewrite().
    std::size_t unwritten() const { return unwritten_.size(); }

    // Returns true if the last new key did not fit.
    bool memory_full() const { return memory_full_; }

  private:
    struct Parked {
        Ticket ticket;
        ClaimCommand command;
        Instant since{};
    };
    struct KeyGeneration {
        Digest key;
        Generation generation;
    };

    // Describes a record of this round.
    struct RecordInfo {
        KeyGeneration id;

        // False if the record removes its key. The table tracks the positions of all other records.
        bool is_state = false;

        bool is_claim = false;
        std::size_t size = 0;
    };

    // Describes a claim of this round, which failed() must undo.
    struct Claim {
        Digest key;
        Owner owner;
        std::size_t reply = 0;  // index into replies_
    };

    // `parked_since` is set if the request was parked, and now tries again.
    void apply_claim(Ticket ticket, ClaimCommand command, std::optional<Instant> parked_since);

    // Asks the archive about each request that the table might forward. A content-based key is never
    // archived.
    std::optional<ClaimResult> archived_result(const ClaimRequest& claim_request,
                                               const IdempotencyPolicy& policy);

    void cancel_request(Ticket ticket);
    void apply_settle(Ticket ticket, SettleCommand command);
    void invalidate(const Digest& end_user, const std::optional<Digest>& spared);
    void client_gone(std::uint32_t client);
    OwnerEffects settle(SettleCommand& command);

    // Retries the waiters in order, ahead of later commands. The first may become the owner; the rest park
    // again.
    void wake(const Digest& key);

    Parked take_parked(WaiterId id);
    void reply(Ticket ticket, std::optional<Instant> parked_since, ClaimResult result);

    // Adds a record to the round.
    void write(const Record& record, Generation generation);

    void rewrite_key(const KeyGeneration& id);
    void remember_unwritten(const KeyGeneration& id);
    void end_round();

    const RoundLimits limits_;
    const AskArchive ask_archive_;
    Demand demand_;
    ClockAnchor anchor_;
    ClockDoubt clock_doubt_;
    IdempotencyTable table_;
    WaitingList waiting_;
    std::unordered_map<std::uint64_t, Parked> parked_;  // by WaiterId
    std::map<Ticket, WaiterId> waiter_of_;

    std::uint64_t next_position_ = 0;  // above every log position
    std::uint64_t move_below_ = 0;
    std::vector<KeyGeneration> unwritten_;

    // The records in unwritten_ are written again at this time. Empty if there are none.
    std::optional<Instant> rewrite_at_;

    // The remaining members describe the current round.
    Instant now_{};
    std::string encoded_;
    std::vector<RecordInfo> record_infos_;
    std::vector<Claim> claims_;

    // Indexes the elements of replies_ that failed() must mark as not durable.
    std::vector<std::size_t> settle_replies_;

    bool memory_full_ = false;
    std::vector<Reply> replies_;
};

}  // namespace outrider::idempotency
