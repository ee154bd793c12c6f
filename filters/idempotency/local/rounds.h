// The pure part of the local store: applies one round of commands to the keys, the waiting requests and the
// log. Time and commands come in, records and replies go out. The caller writes the records and reports
// whether they are durable.
//
// A round is begin(), apply() for each command until full(), one append and one sync of records(),
// committed() or failed(), and take_replies(). No effect is visible before take_replies(). So a duplicate
// never sees a response before it is durable, and the effects within a round need no order.
//
// Invariants
//   * Each ClaimCommand, SettleCommand and OvertakeCommand gets exactly one reply, unless its client has
//     gone. The reply is never Wait.
//   * No claim of a failed round gets Forward.
//   * Requests that wait for a failed claim get StoreFailed too; immediate retries would fail one by one.
//   * Records that could not be written (a response, a release) are remembered for up to kUnwrittenMax keys,
//     and rewrite() writes them later. So a temporarily full disk leaves no key "unknown".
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
#include "filters/idempotency/local/forecast.h"
#include "filters/idempotency/rules/table.h"
#include "filters/idempotency/rules/waiting.h"
#include "filters/idempotency/store.h"

namespace outrider::idempotency {

// Identifies a command by its client and that client's slot. A ticket is reused after the reply.
struct Ticket {
    std::uint32_t client = 0;
    std::uint32_t slot = 0;
    friend auto operator<=>(const Ticket&, const Ticket&) = default;
};

struct ClaimCommand {
    KeyedRequest request;
    IdempotencyPolicy policy;
    OwnerToken token;
    Instant arrived{};
};
// Cancels the ClaimCommand with this ticket. Only a parked request gets a reply, which is Conflict.
struct CancelCommand {};
struct SettleCommand {
    Digest key;
    Owner owner;
    Report report;
};
// The replies to these commands keep their order, so the ticket needs no slot.
struct OvertakeCommand {
    Digest person;
};
// Drops all parked requests of this client. There is no reply.
struct ClientGone {};
struct Command {
    Ticket ticket;
    std::variant<ClaimCommand, CancelCommand, SettleCommand, OvertakeCommand, ClientGone> what;
};

struct SettledReply {
    Settled settled{};
    bool durable = true;
};
struct OvertakenReply {};
struct Reply {
    Ticket ticket;
    Duration parked{};  // time spent parked
    std::variant<ClaimResult, SettledReply, OvertakenReply> what;
    bool waited = false;  // it was parked
};

struct RoundLimits {
    TableLimits table{};
    std::size_t waiting_max = 10'000;
    bool log = true;  // false: write no records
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
    static constexpr std::size_t kUnwrittenMax = 65'536;
    static constexpr Duration kRewriteAfter = std::chrono::seconds(1);
    static constexpr Duration kClockStep = std::chrono::seconds(1);  // smaller steps are ignored

    // A round ends after this many results from the archive, because each may have waited for the disk.
    static constexpr std::size_t kArchivedResultsMax = 16;

    // Returns the result for a request whose key or operation has left the table, or else nullopt.
    using AskArchive = std::function<std::optional<ClaimResult>(const Arrival&, const IdempotencyPolicy&)>;

    LocalRounds(const RoundLimits& limits, ClockAnchor anchor, std::uint64_t secret,
                AskArchive ask_archive = {});

    // Loads a record from the log. Call it in log order, before the first round.
    Result<void> recover(std::string_view bytes, std::uint64_t position, Instant now);

    // Reports the wall clock. After a forward step or a suspend, the log's records would expire that much too
    // early on a restart. So all keys must then move.
    void set_wall(Instant now, WallTime wall);
    // Makes must_move() true until rewrite() has moved every key whose record is below `position`.
    void move_below(std::uint64_t position) { move_below_ = std::max(move_below_, position); }
    bool must_move() const;

    // Starts a round: expires keys and leases, and times out parked requests.
    void begin(Instant now);
    void apply(Command command);
    // Adds the record of an operator's resolution, and changes no key. So a failed write leaves the key
    // unknown.
    Resolved propose(const Digest& key, Resolution resolution);
    // Adds the record that frees an archived key, whose earlier records may still be in the log.
    void propose_forgetting(const Digest& key) { write(ForgottenRecord{key}, {}); }
    // Applies a proposal that was kResolved, directly after committed(). This begins another round.
    void resolve(const Digest& key, Resolution resolution);
    // Adds records for the unwritten keys that are due, and for up to `move_bytes` of the oldest keys. Moving
    // long-lived keys lets the first segments be deleted. Replaces apply(). Returns true if it added records.
    bool rewrite(Instant now, std::size_t move_bytes);

    std::size_t record_bytes() const { return encoded_.size(); }
    bool full() const {
        return encoded_.size() >= limits_.round_bytes || archived_results_ >= kArchivedResultsMax;
    }
    // Returns the records to append, in order. They are valid until the round ends.
    std::vector<std::string_view> records() const;
    // Counts the changes to commit, even without a log.
    std::size_t changes() const { return notes_.size(); }

    // Ends the round: all records are durable, starting at `first_position`. Call it for an empty round too.
    void committed(std::uint64_t first_position);
    // Ends the round after a failed write. `maybe_written` means that some records may be in the log anyway.
    void failed(bool maybe_written);
    // Appends the round's replies to `out`.
    void take_replies(std::vector<Reply>& out);

    // Returns when begin() and rewrite() have work even without commands. The time may be in the past.
    std::optional<Instant> next_due() const;
    std::optional<Instant> rewrite_due() const { return rewrite_at_; }
    // Records below this position are garbage. Nullopt means that all committed records are garbage.
    std::optional<std::uint64_t> low_water() const;

    KeyView view_of(const Digest& key, const KeyState& state, Instant now) const;
    KeyView inspect(const Digest& key, Instant now) const;
    // Unknown keys come from an index; any other query scans all keys. The only error is an invalid cursor.
    Result<KeyPage> list(const KeyQuery& query, Instant now) const;
    // Fills in what is known from memory.
    void describe(StoreStatus& status) const;
    const IdempotencyTable& table() const { return table_; }
    // The caller may change the table between two rounds.
    IdempotencyTable& table() { return table_; }
    const Demand& demand() const { return demand_; }
    WallTime wall_of(Instant t) const;
    std::uint64_t bytes() const { return table_.bytes(); }
    std::size_t unwritten() const { return unwritten_.size(); }
    // True if the last new key did not fit.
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
    struct Note {
        KeyGeneration of;
        bool state = false;  // the table tracks its position
        bool claim = false;
        std::size_t size = 0;
    };
    struct Claim {
        Digest key;
        Owner owner;
        std::size_t reply = 0;
    };

    void apply_claim(Ticket ticket, ClaimCommand command, std::optional<Instant> parked_since);
    std::optional<ClaimResult> archived_result(const Arrival& arrival, const IdempotencyPolicy& policy);
    void cancel_request(Ticket ticket);
    void apply_settle(Ticket ticket, SettleCommand command);
    void overtake(const Digest& person, const std::optional<Digest>& spared);
    void client_gone(std::uint32_t client);
    OwnerEffects settle(SettleCommand& command);
    void wake(const Digest& key);
    Parked take_parked(WaiterId id);
    void reply(Ticket ticket, std::optional<Instant> parked_since, ClaimResult result);
    void write(const Record& record, Generation generation);
    void rewrite_key(const KeyGeneration& of);
    void remember_unwritten(const KeyGeneration& of);
    void end_round();

    const RoundLimits limits_;
    const AskArchive ask_archive_;
    Demand demand_;
    ClockAnchor anchor_;
    IdempotencyTable table_;
    WaitingList waiting_;
    std::unordered_map<std::uint64_t, Parked> parked_;  // by WaiterId
    std::map<Ticket, WaiterId> waiter_of_;

    std::uint64_t next_position_ = 0;  // above every log position
    std::uint64_t move_below_ = 0;
    std::vector<KeyGeneration> unwritten_;
    std::optional<Instant> rewrite_at_;  // while there is something unwritten

    // The round.
    Instant now_{};
    std::string encoded_;
    std::vector<Note> notes_;
    std::vector<Claim> claims_;
    std::vector<std::size_t> settle_replies_;  // indexes of replies with records
    std::size_t archived_results_ = 0;
    bool memory_full_ = false;
    std::vector<Reply> replies_;
};

}  // namespace outrider::idempotency
