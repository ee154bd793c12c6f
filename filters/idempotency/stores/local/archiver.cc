#include "filters/idempotency/stores/local/archiver.h"

#include <algorithm>
#include <memory>
#include <utility>

namespace outrider::idempotency {
namespace {

// Log segments and packs (the archive's files, see archive.h) are sized so that max_memory and the disk can
// each hold at least this many of them.
constexpr std::uint64_t kFilesInMemory = 16;
constexpr std::uint64_t kFilesOnDisk = 64;

// These constants size the disk space that is reserved for the log. The log itself needs four segments plus
// three times the table's size (local/engine.h). The other twelve files' worth of space is for a pack that is
// being written, and for batches of commands that take the log beyond that size.
constexpr std::uint64_t kLogReserveFiles = 16;
constexpr std::uint64_t kLogBytesPerTableByte = 3;

// The table's memory and the disk are at least this many times as large as the keys that need review.
constexpr std::uint64_t kReviewsPerTable = 4;
constexpr std::uint64_t kReviewsPerDisk = 32;

constexpr std::uint64_t kDiskBytesMin = std::uint64_t{1} << 20;
constexpr std::uint64_t kDiskBytesMax = std::uint64_t{1} << 40;
// Besides its record, each key takes a header, and a word in each section of the index.
constexpr std::uint64_t kPackBytesPerKey = kPackEntryHeaderBytes + kPackSections * kPackWordBytes;
// The writer thread writes at most this many packs in one task.
constexpr std::size_t kPacksAtOnce = 64;
constexpr std::int64_t kPacksPerTtl = 24;
constexpr std::int64_t kExpirySpreadMinMicros = 10'000'000;
constexpr Duration kRecentResponseAge = std::chrono::hours(1);
constexpr Duration kMeasureInterval = std::chrono::seconds(1);
constexpr Duration kWriterPollInterval = std::chrono::milliseconds(10);

std::uint64_t saturating_subtract(std::uint64_t whole, std::uint64_t part) {
    return whole - std::min(whole, part);
}

// Returns true if the archive's entry makes a key that was recovered from the log redundant.
bool supersedes(const ArchivedKey& entry, const KeyState& key) {
    return entry.state.owner.generation == key.owner.generation && entry.state.operation == key.operation &&
           entry.state.expires + 2 * Archive::kClockStep >= key.expires &&
           (entry.response || key.response == nullptr);
}

}  // namespace

Archiver::Archiver(const config::StoreSettings& settings, IdempotencyTable& table, Archive& archive,
                   Options options)
    : settings_(settings), table_(table), archive_(archive), options_(std::move(options)) {
    measure_disk(0);
}

Archiver::~Archiver() {
    if (writing_.valid()) writing_.wait();
}

void Archiver::maintain(const ClockAnchor& now, std::uint64_t log_bytes) {
    now_ = now.instant;
    const bool was_loaded = archive_.loaded();
    archive_.maintain(now);
    if (!archive_.loaded()) return;

    if (!was_loaded) drop_archived_keys();
    if (now_ >= measure_at_) {
        measure_disk(log_bytes);
        measure_at_ = now_ + kMeasureInterval;
    }
    write_packs();
    enforce_limits();
}

std::optional<Instant> Archiver::next_due() const {
    const std::optional<Instant> due = archive_.next_due();
    if (!writing_.valid()) return due;
    return std::min(now_ + kWriterPollInterval, due.value_or(Instant::max()));
}

// ---- From the table into the archive ----------------------------------------------------------------------

// Removes the keys that are already in the archive from the table. A restart can recover such keys from the
// log, because an archived key's record stays there until its whole segment is deleted.
void Archiver::drop_archived_keys() {
    std::vector<std::pair<Digest, Generation>> archived;
    table_.visit_oldest([&](const Digest& key, const KeyState& state) {
        const auto found = archive_.find(key, now_);
        if (found && !found->empty() && supersedes(found->front(), state))
            archived.emplace_back(key, state.owner.generation);
        return true;
    });
    for (const auto& [key, generation] : archived)
        table_.archived(key, generation);
}

void Archiver::write_packs() {
    if (writing_.valid() && writing_.wait_for(Duration{}) == std::future_status::ready) finish_writing();
    for (;;) {
        // If the writer falls behind, wait for it, so that the table's memory stays bounded.
        if (table_.final_bytes() >= 2 * pack_bytes()) finish_writing();
        if (writing_.valid() || table_.final_bytes() < pack_bytes() || !archive_.begin_writing(now_)) return;

        gather_packs();
        const auto task = std::make_shared<std::packaged_task<void()>>([this] {
            for (NewPack& pack : new_packs_)
                pack.written = pack.files.write(pack.records);
        });
        writing_ = task->get_future();
        if (options_.in_background) {
            options_.in_background([task] { (*task)(); });
        } else {
            (*task)();
        }
    }
}

void Archiver::gather_packs() {
    std::vector<DoneRecord> records;
    records.reserve(table_.counts().done);
    std::uint64_t room = pack_bytes();
    table_.visit_oldest([&](const Digest& key, const KeyState& state) {
        if (!is_final(state)) return true;
        records.push_back(std::get<DoneRecord>(record_of(key, state, archive_.anchor())));
        room = saturating_subtract(room, table_.bytes_of(state));
        return room != 0;
    });
    require(!records.empty(), "every final key has a position in the log");

    const auto expiry_of = [](const DoneRecord& record) { return record.stored.expires.unix_micros; };
    while (!records.empty() && new_packs_.size() < std::min(kPacksAtOnce, archive_.room_for_packs())) {
        const DoneRecord& first = *std::ranges::min_element(records, {}, expiry_of);
        const std::int64_t ttl = expiry_of(first) - first.stored.claimed.unix_micros;
        const std::int64_t end = expiry_of(first) + std::max(ttl / kPacksPerTtl, kExpirySpreadMinMicros);

        const auto later = std::partition(records.begin(), records.end(),
                                          [&](const DoneRecord& record) { return expiry_of(record) <= end; });
        std::vector<DoneRecord> rest(std::make_move_iterator(later), std::make_move_iterator(records.end()));
        records.erase(later, records.end());
        if (!rest.empty()) records.shrink_to_fit();
        new_packs_.push_back({.files = archive_.new_pack(), .records = std::move(records)});
        records = std::move(rest);
    }
}

void Archiver::finish_writing() {
    if (!writing_.valid()) return;
    writing_.get();
    for (const NewPack& pack : new_packs_) {
        archive_.add(pack.files.id, pack.written, now_);
        if (!pack.written) continue;
        for (const DoneRecord& record : pack.records)
            table_.archived(record.stored.key, record.stored.generation);
    }
    new_packs_.clear();
}

// ---- Bounds -----------------------------------------------------------------------------------------------

std::uint64_t Archiver::file_bytes_max(const config::StoreSettings& settings) {
    const std::uint64_t disk = settings.max_disk.value != 0 ? settings.max_disk.value : kDiskBytesMax;
    return std::min({kFileBytesMax, settings.max_memory.value / kFilesInMemory, disk / kFilesOnDisk});
}

std::uint64_t Archiver::file_bytes() const {
    return std::min(file_bytes_max(settings_), disk_bytes_max_ / kFilesOnDisk);
}

std::uint64_t Archiver::pack_bytes() const {
    return std::min(file_bytes(), options_.pack_bytes_max);
}

void Archiver::measure_disk(std::uint64_t log_bytes) {
    const bool configured = settings_.max_disk.value != 0;
    const std::uint64_t setting = configured ? settings_.max_disk.value : kDiskBytesMax;
    const std::optional<Volume> measured = options_.measure_volume ? options_.measure_volume() : std::nullopt;
    const Volume volume = measured.value_or(Volume{.free_bytes = 2 * kDiskBytesMax});
    room_bytes_ = volume.free_bytes + log_bytes + archive_.totals().bytes() + archive_.totals().garbage_bytes;

    // If max_disk is set, the store may use that much, but no more than the available space. If max_disk is
    // not set, the store may use half of the available space.
    const auto limit_within = [&](std::uint64_t space) {
        return std::min(setting, std::max(configured ? space : space / 2, kDiskBytesMin));
    };

    // In a storage pool, as with ZFS, other files reduce the capacity that the file system reports, so keep
    // the largest capacity seen so far. Only seven eighths of that capacity count as usable, because even an
    // empty file system has some overhead.
    if (measured) volume_bytes_ = std::max(volume_bytes_, volume.used_bytes + volume.free_bytes);
    disk_bytes_max_ = limit_within(room_bytes_);
    unshared_bytes_max_ = std::max(disk_bytes_max_, limit_within(volume_bytes_ / 8 * 7));
}

std::uint64_t Archiver::log_reserve() const {
    return kLogReserveFiles * file_bytes() +
           kLogBytesPerTableByte * (table_.stored_bytes() - table_.final_bytes());
}

// The table needs memory for two packs' worth of completed keys, and the same amount again for the keys in
// flight.
std::uint64_t Archiver::table_reserve() const {
    return 4 * file_bytes_max(settings_);
}

void Archiver::enforce_limits() {
    const std::uint64_t table_room = saturating_subtract(settings_.max_memory.value, archive_.memory_bytes());
    // Keys in their final state pile up in the log only while packs cannot be written.
    const std::uint64_t backlog = saturating_subtract(table_.final_bytes(), 2 * pack_bytes());
    const std::uint64_t reserved = log_reserve() + backlog;
    archive_.shrink_to(saturating_subtract(unshared_bytes_max_, reserved));
    archive_.shrink_to(saturating_subtract(disk_bytes_max_, reserved), now_ - kRecentResponseAge);

    if (archive_.totals().bytes() + reserved > std::max(room_bytes_, disk_bytes_max_) &&
        disk_bytes_max_ < unshared_bytes_max_) {
        why_full_ =
            "the disk is full of other files: new keys are refused. Delete those files, or enlarge the disk";
    } else if (archive_.totals().keys_bytes + reserved > disk_bytes_max_) {
        why_full_ =
            "max_disk is full even without stored responses: new keys are refused until older keys expire. "
            "Raise max_disk, or enlarge the disk";
    } else if (table_room < table_reserve() || archive_.room_for_packs() == 0) {
        why_full_ =
            "the key index fills max_memory: new keys are refused until older keys expire. Raise max_memory";
    } else {
        why_full_ = {};
    }

    // Expired keys are kept after a start only in case the clock is wrong, which is no reason to refuse keys.
    if (!why_full_.empty()) archive_.stop_keeping(now_);

    const std::uint64_t room = std::max(table_room, table_reserve());
    // After a restart, the keys recovered from the log may exceed the table's memory limit. Reject new keys
    // until the backlog is archived, because new keys would evict responses that have not been archived yet.
    const bool awaits_packs = backlog != 0 && table_.bytes() > room;
    table_.set_room({room}, why_full_.empty() && !awaits_packs);

    // Limit the keys of content-based deduplication to a fixed share of the table. Those keys are never
    // archived, so without a limit, a client that poses as many users could fill the table.
    table_.set_room_for_end_users(2 * file_bytes());

    // Keys that need review are not archived either. Without a limit, a long outage of the service would fill
    // the table or the disk, and new keys would be refused long after that outage.
    table_.set_room_for_reviews(std::min(room / kReviewsPerTable, disk_bytes_max_ / kReviewsPerDisk));
}

Usage Archiver::disk_usage(const Demand& demand) const {
    return {.bytes = archive_.totals().bytes() + table_.final_bytes(),
            .reserved = log_reserve(),
            .bytes_max = disk_bytes_max_,
            .byte_seconds = demand.byte_seconds + demand.key_seconds * kPackBytesPerKey};
}

Usage Archiver::memory_usage(const Demand& demand) const {
    constexpr std::uint64_t kBytesPerKey = 2 * PackFilter::kItemBytes;
    const std::uint64_t filter_bytes = archive_.totals().keys * kBytesPerKey;
    return {.bytes = filter_bytes + table_.counts().done * kBytesPerKey,
            .reserved = table_reserve() + saturating_subtract(archive_.memory_bytes(), filter_bytes),
            .bytes_max = settings_.max_memory.value,
            .byte_seconds = demand.key_seconds * kBytesPerKey};
}

}  // namespace outrider::idempotency
