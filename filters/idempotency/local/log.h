// Writes the log of one local store, handles a full or broken disk, and trims the log's front. It runs on the
// store's thread and blocks on the disk. Positions are the log's indexes.
//
// Errors
//   * The disk is full, read-only or out of quota: write() fails, the log stays intact, and the next write()
//     tries again.
//   * An fsync failed: no more writes are accepted. maintain() reopens the log after kReopenFirst, doubling
//     up to kReopenMax. That is as safe as a process restart (wal.h, "Errors"): open() rewrites whatever is
//     not proven synced. The table knows at least what the log knows, since the store holds the directory's
//     lock throughout. A record reported as failed may turn out to be in the log; that is harmless (see
//     IdempotencyTable). If the reopened log lacks confirmed records or has another id, the log stays unused
//     until a restart.
//   * Segments cannot be deleted: deletion is retried after kTrimRetryInterval.
//   * Records are damaged: the sound ones are delivered. damage() names the file until it is deleted.
// Each error is logged once when it begins and once when it ends. problem() describes it meanwhile.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/metrics/metrics.h"
#include "base/result.h"
#include "base/time.h"
#include "base/wal/wal.h"

namespace outrider::idempotency {

class LocalLog {
  public:
    // Outrider 0.3 wrote version 1. It must refuse this log, because it would not see the archived keys.
    static constexpr std::uint32_t kVersion = 2;
    static constexpr Duration kReopenFirst = std::chrono::seconds(1);
    static constexpr Duration kReopenMax = std::chrono::seconds(60);
    static constexpr Duration kTrimRetryInterval = std::chrono::seconds(1);
    // Limits logging. On a nearly full disk small records fit and large ones fail, so each response would log
    // two lines.
    static constexpr Duration kLogInterval = std::chrono::seconds(10);

    struct Options {
        std::string store;  // its name, for messages
        std::string directory;
        std::uint64_t segment_bytes = std::uint64_t{64} << 20;
        // If false, a machine crash may lose confirmed records.
        bool sync = true;
        std::function<Instant()> clock;
        Histogram* sync_seconds = nullptr;
        Counter* errors = nullptr;
    };
    using OnRecord = std::function<Result<void>(std::string_view bytes, std::uint64_t position)>;

    // Delivers every record, and then calls `on_end`. An error of either callback leaves the files untouched.
    // `files` must outlive the log.
    static Result<std::unique_ptr<LocalLog>> open(wal::FileSystem& files, Options options,
                                                  const OnRecord& on_record, const wal::OnEnd& on_end);

    // Appends and syncs. Returns the first record's position.
    Result<std::uint64_t> write(std::span<const std::string_view> records);
    // True if the log must be reopened. Some records of the failed write() may then be in the log.
    bool failed() const { return wal_ == nullptr || wal_->failed(); }
    // Trims the records below `low_water` (nullopt: all records). Reopens a failed log when that is due.
    void maintain(std::optional<std::uint64_t> low_water);
    // Lets maintain() end the last segment at `time` or earlier, if that segment has records.
    void rotate_by(Instant time);
    // Makes all written records durable, whatever options.sync says.
    void finish();
    // Returns when maintain() has a retry or a rotation due.
    std::optional<Instant> next_due() const;

    // These two expect a log that has not failed.
    void set_segment_bytes(std::uint64_t bytes) { wal_->set_segment_bytes(bytes); }
    const wal::Wal& write_ahead_log() const { return *wal_; }
    // Returns a sentence for each damaged file in the directory. It reads the directory.
    std::vector<std::string> damage() const;

    std::uint64_t disk_bytes() const { return wal_ != nullptr ? wal_->disk_bytes() : 0; }
    std::uint64_t segments() const { return wal_ != nullptr ? wal_->segment_count() : 0; }
    // Returns an empty string when there is no problem.
    const std::string& problem() const { return problem_.empty() ? trim_problem_ : problem_; }
    const wal::Recovery& recovery() const { return recovery_; }

  private:
    LocalLog(wal::FileSystem& files, Options options) : files_(files), options_(std::move(options)) {}

    void adopt(std::unique_ptr<wal::Wal> wal);
    Result<void> sync();
    void write_failed(const std::string& what);
    void written();
    void reopen(Instant now);
    Result<void> reopen_wal();
    void trim(std::optional<std::uint64_t> low_water, Instant now);
    Result<void> release_segments(std::optional<std::uint64_t> low_water, Instant now);
    wal::WalOptions wal_options() const {
        return {.segment_bytes = options_.segment_bytes, .skip_damage = true, .version = kVersion};
    }

    wal::FileSystem& files_;
    const Options options_;
    std::unique_ptr<wal::Wal> wal_;  // null after a failed reopen
    wal::Recovery recovery_;
    std::uint64_t log_id_ = 0;
    std::optional<Instant> rotate_at_;
    wal::Index confirmed_;  // write() confirmed everything below
    std::string problem_;
    bool problem_logged_ = false;  // in the application log
    Instant quiet_until_{};        // no repeated error line before
    std::string trim_problem_;
    std::optional<Instant> reopen_at_;
    Duration reopen_after_ = kReopenFirst;
    std::optional<Instant> trim_at_;  // not before
    bool lost_ = false;               // reopened log lost confirmed records
};

}  // namespace outrider::idempotency
