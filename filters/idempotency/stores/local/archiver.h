// Moves the final keys of a log store from its table in memory (rules/table.h) into its archive on disk
// (local/archive.h). A key is final if its outcome cannot change any more. The archiver also keeps the store
// within max_disk and max_memory. It runs on the store's thread, between two rounds of commands. Another
// thread writes the archive's files, which are called packs.
//
// This is the flush of a log-structured merge tree (O'Neil et al., 1996). No merge follows, because keys
// expire. A response is written twice, into the log and into a pack. In return the log stays short, and
// startup reads only the indexes.
//
// Invariants
//   * A key is removed from the table, and therefore from the log, only after its pack is durable and the
//     archive can find the key.
//   * The table holds less than two packs of final keys: the store's thread waits for a slow writer.
//   * The expiry times in one pack differ by at most a 24th of the TTL, or by 10 s if that is more. So
//     keys with short TTLs soon free their space.
//   * A fixed share of the disk is set aside for the log, so obsolete log records never cause a response to
//     be evicted.
//   * Unrelated files that fill the disk never cause the last hour's responses to be evicted, because clients
//     may still retry those requests.
#pragma once

#include <cstdint>
#include <functional>
#include <future>
#include <optional>
#include <string_view>
#include <vector>

#include "config/settings/settings.h"
#include "filters/idempotency/rules/table.h"
#include "filters/idempotency/stores/local/archive.h"
#include "filters/idempotency/stores/local/forecast.h"

namespace outrider::idempotency {

// Describes a file system. Like df(1), it leaves out the blocks that are reserved for root.
struct Volume {
    std::uint64_t used_bytes = 0;
    std::uint64_t free_bytes = 0;
};

class Archiver {
  public:
    // This is the upper bound of file_bytes().
    static constexpr std::uint64_t kFileBytesMax = std::uint64_t{16} << 20;

    struct Options {
        // Without this function or its result, only max_disk bounds the store.
        std::function<std::optional<Volume>()> measure_volume;

        // Runs a task on another thread. Without this function, the task runs at once.
        std::function<void(std::function<void()>)> in_background;

        // Tests lower this value to get small packs.
        std::uint64_t pack_bytes_max = kFileBytesMax;
    };

    // All references must outlive the archiver.
    Archiver(const config::StoreSettings& settings, IdempotencyTable& table, Archive& archive,
             Options options);

    // Waits for the packs that are being written.
    ~Archiver();

    Archiver(const Archiver&) = delete;
    Archiver& operator=(const Archiver&) = delete;

    // Returns the largest target size of a log segment or a pack that the settings allow.
    static std::uint64_t file_bytes_max(const config::StoreSettings& settings);

    // Returns the current target size, which also takes the measured disk into account.
    std::uint64_t file_bytes() const;

    // Maintains the archive, starts writing packs if enough keys are final, and enforces the limits.
    // `log_bytes` is the size of the log's files.
    void maintain(const ClockAnchor& now, std::uint64_t log_bytes);

    // Returns when maintain() has work, or nullopt if it has none. The time may be in the past.
    std::optional<Instant> next_due() const;

    // Waits for the packs that are being written, and takes their keys out of the table.
    void finish_writing();

    // Returns why new keys are refused, or an empty string.
    std::string_view why_full() const { return why_full_; }

    // Returns the bytes of max_memory that are set aside for the table, and that the archive cannot use.
    std::uint64_t table_reserve() const;

    // These describe the store's disk and memory for a Forecast.
    Usage disk_usage(const Demand& demand) const;
    Usage memory_usage(const Demand& demand) const;

  private:
    struct NewPack {
        PackFiles files;
        std::vector<DoneRecord> records{};
        Result<PackIndex> written = Error{};
    };

    void drop_archived_keys();
    void measure_disk(std::uint64_t log_bytes);
    void write_packs();

    // Takes the oldest final keys, and groups them by their expiry.
    void gather_packs();

    void enforce_limits();

    // Packs are written once the table's final keys take this much memory.
    std::uint64_t pack_bytes() const;

    // Returns the disk space that is set aside for the log. Keys that are not final stay there, however many
    // they are.
    std::uint64_t log_reserve() const;

    const config::StoreSettings& settings_;
    IdempotencyTable& table_;
    Archive& archive_;
    const Options options_;
    std::uint64_t volume_bytes_ = 0;  // the largest size so far
    Instant now_{};

    // These are the store's limit, and what that limit would be on an otherwise empty disk.
    std::uint64_t disk_bytes_max_ = 0;
    std::uint64_t unshared_bytes_max_ = 0;

    // The other files on the disk leave this much.
    std::uint64_t room_bytes_ = 0;

    Instant measure_at_ = Instant::min();
    std::string_view why_full_;

    // Only the writer touches new_packs_ until writing_ is ready.
    std::vector<NewPack> new_packs_;
    std::future<void> writing_;
};

}  // namespace outrider::idempotency
