// Moves the final keys of a log store from its table into its archive, and keeps the store within max_disk
// and max_memory. It runs on the store's thread between two rounds. Another thread writes the packs.
//
// This is the flush of a log-structured merge tree (O'Neil et al., 1996). No merge follows, because keys
// expire. A response is written twice, into the log and into a pack. In return the log stays short, and a
// start reads only the indexes.
//
// Invariants
//   * A key leaves the table, and so the log, only after its pack is durable and in the filter.
//   * The table holds less than two packs of final keys: the store's thread waits for a slow writer.
//   * A pack's keys expire within a 24th of their window, or 10 s. So short windows soon free their room.
//   * A fixed share of the disk is set aside for the log, so its dead records displace no response.
#pragma once

#include <cstdint>
#include <functional>
#include <future>
#include <optional>
#include <string_view>
#include <vector>

#include "config/settings/settings.h"
#include "filters/idempotency/local/archive.h"
#include "filters/idempotency/local/forecast.h"
#include "filters/idempotency/rules/table.h"

namespace outrider::idempotency {

class Archiver {
  public:
    static constexpr std::uint64_t kFileBytesMax = std::uint64_t{16} << 20;

    struct Options {
        // Measures the file system. Without a result, only max_disk bounds the store.
        std::function<std::optional<std::uint64_t>()> free_bytes;
        // Runs a task on another thread. Without this function, the task runs at once.
        std::function<void(std::function<void()>)> in_background;
        std::uint64_t pack_bytes_max = kFileBytesMax;
    };

    // All references must outlive the archiver.
    Archiver(const config::StoreSettings& settings, IdempotencyTable& table, Archive& archive,
             Options options);
    ~Archiver();
    Archiver(const Archiver&) = delete;
    Archiver& operator=(const Archiver&) = delete;

    // These return the size of a segment or a pack: by the settings alone, and by the room on the disk.
    static std::uint64_t file_bytes_max(const config::StoreSettings& settings);
    std::uint64_t file_bytes() const;

    // `log_bytes` is the size of the log's files.
    void maintain(const ClockAnchor& now, std::uint64_t log_bytes);
    std::optional<Instant> next_due() const;
    // Waits for the packs that are being written, and takes their keys out of the table.
    void finish_writing();

    // Returns why new keys are refused, or an empty string.
    std::string_view why_full() const { return why_full_; }
    std::uint64_t table_reserve() const;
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
    void gather_packs();
    void keep_bounds();
    std::uint64_t pack_bytes() const;
    std::uint64_t log_reserve() const;

    const config::StoreSettings& settings_;
    IdempotencyTable& table_;
    Archive& archive_;
    const Options options_;
    Instant now_{};
    std::uint64_t disk_bytes_max_ = 0;
    Instant measure_at_ = Instant::min();
    std::string_view why_full_;
    // Only the writer touches new_packs_ until writing_ is ready.
    std::vector<NewPack> new_packs_;
    std::future<void> writing_;
};

}  // namespace outrider::idempotency
