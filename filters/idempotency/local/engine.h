// One local store without its thread: rounds (local/rounds.h), made durable by the log (local/log.h) for kind
// log. Each call may block on the disk. Tests and simulations supply their own clock and disk.
//
// A round first rewrites records that failed earlier or must move off the log's front. These get a separate
// write, so that they cannot make claims fail for lack of space. The round then expires keys and leases, and
// applies commands until there is enough to write.
//
// The table and the log hold only the open keys and the newest ones. The others move into the archive
// (local/archiver.h). The first round loads that archive.
//
// Bounds of the log
//   * Keys move when its files exceed four segments and twice the table, as fast as new records come.
//   * A response leaves the disk at most 40 s and a twelfth of the longest window after its key has expired.
//     Segments end by age, so their keys expire together. A sweep moves the keys that still pin a response.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/log_throttle.h"
#include "base/result.h"
#include "base/time.h"
#include "base/wal/files.h"
#include "config/settings/settings.h"
#include "filters/idempotency/local/archiver.h"
#include "filters/idempotency/local/forecast.h"
#include "filters/idempotency/local/log.h"
#include "filters/idempotency/local/rounds.h"

namespace outrider::idempotency {

class LocalEngine {
  public:
    struct Environment {
        wal::FileSystem* files = nullptr;  // kind log; outlives the engine
        std::function<Instant()> clock;
        std::function<WallTime()> wall;
        std::uint64_t secret = 0;  // random, of this process
        // How long to retry the lock, which a killed predecessor may still hold.
        Duration lock_timeout = std::chrono::seconds(1);
        std::function<void(Duration)> delay;
        StoreMetrics metrics{};
        std::optional<Bytes> memory_limit{};  // of the process
        Bytes memory_in_use{};                // before this store opens
        // Archiver::Options describes these three.
        std::function<std::optional<std::uint64_t>()> free_bytes{};
        std::function<void(std::function<void()>)> in_background{};
        std::uint64_t pack_bytes_max = Archiver::kFileBytesMax;
        std::uint64_t segment_bytes_max = Archiver::kFileBytesMax;
    };
    static constexpr std::size_t kCommandsMax = 8192;  // per round

    // Opens a store of kind memory or log. The error is a whole sentence. A log above max_memory opens, but
    // not near the process's memory limit.
    static Result<std::unique_ptr<LocalEngine>> open(const config::StoreSettings& settings, Environment env);

    // Applies a prefix of `commands` (at least one, if any) and returns its length. Appends to `replies`.
    std::size_t round(std::span<Command> commands, std::vector<Reply>& replies);
    // True if the last round synced its records.
    bool waited_for_disk() const { return synced_; }
    // Call this after the replies of a round are dispatched.
    void maintain();
    // Returns when a round and maintain() are due even without commands. The time may be in the past.
    std::optional<Instant> next_due() const;

    Result<KeyView> inspect(const Digest& key);
    Result<KeyPage> list(const KeyQuery& query);
    // Runs a round of its own, and appends to `replies`. After an error the key is unchanged.
    Result<Resolved> resolve(const Digest& key, Resolution resolution, std::vector<Reply>& replies);
    StoreStatus status() const;
    // Makes everything written durable, whatever [store.NAME].sync says.
    void finish();

    const LocalRounds& rounds() const { return *rounds_; }
    const LocalLog* log() const { return log_.get(); }

  private:
    // At `at`, the keys move out of the segment that has `record`, and out of the earlier ones.
    struct Sweep {
        wal::Index record;
        Instant at{};
    };

    LocalEngine(const config::StoreSettings& settings, Environment env);

    Result<std::unique_ptr<wal::FileLock>> take_lock(const std::string& file) const;
    Result<void> open_log();
    bool has_memory_for(std::uint64_t segment_bytes) const;
    Error too_large_for_memory() const;
    void make_archiver();
    void make_rounds();
    Duration segment_age_max(Instant now) const;
    void maintain_archive();
    void sweep(Instant now);
    void rewrite_if_due(Instant now);
    bool log_wants_moves() const;
    Result<void> commit();
    KeyView view_of(const ArchivedKey& key, Instant now) const;
    Result<Resolved> resolve_archived(const Digest& key, Resolution resolution);
    // Returns why new keys are refused, or an empty string.
    std::string_view why_full() const;
    void log_losses(Instant now);
    Usage memory_usage() const;

    const config::StoreSettings settings_;
    const Environment env_;
    const Instant started_;
    std::unique_ptr<wal::FileLock> lock_;  // precedes log_; see local/log.h
    std::unique_ptr<LocalRounds> rounds_;
    std::unique_ptr<LocalLog> log_;       // kind log
    std::unique_ptr<Archive> archive_;    // kind log
    std::unique_ptr<Archiver> archiver_;  // kind log
    std::uint64_t segment_bytes_ = 0;
    std::uint64_t next_position_ = 1;  // kind memory
    bool synced_ = false;
    std::size_t last_round_bytes_ = 0;
    std::optional<Sweep> sweep_;
    Forecast memory_forecast_;
    Forecast disk_forecast_;
    LogThrottle refusal_log_;
    bool loses_responses_ = false;
    bool loses_keys_ = false;
};

}  // namespace outrider::idempotency
