// Loads an archive, and adds and deletes its packs. A pack is a set of files with keys that expire at about
// the same time (archive.h).
#include "filters/idempotency/stores/local/archive.h"

#include <algorithm>
#include <cerrno>
#include <set>
#include <utility>

#include <fmt/format.h>

#include "base/log.h"
#include "base/wal/durable_file.h"

namespace outrider::idempotency {
namespace {

constexpr const char* kArchiveHeadName = "archive";
// A load may take seconds, so a failed one is retried less often than other work.
constexpr Duration kLoadRetryInterval = std::chrono::seconds(15);
// A failed read stays in the store's status for this long, so that several status polls see it.
constexpr Duration kReadProblemTime = std::chrono::seconds(15);

// One call of maintain() deletes at most this many files, because requests wait while it runs.
constexpr std::size_t kDeletionsMax = 8;

// The estimated memory use of one element of packs_.
constexpr std::uint64_t kPackMemoryBytes = 176;
constexpr std::uint64_t kDiskBlockBytes = 4096;

std::uint64_t in_whole_blocks(std::uint64_t bytes) {
    return (bytes + kDiskBlockBytes - 1) / kDiskBlockBytes * kDiskBlockBytes;
}

Error unreadable_pack(const PackFiles& files, const Error& cause) {
    return {
        fmt::format("{}. Check the disk. As a last resort, delete {}: retries with those keys are then "
                    "executed again, and all other keys are kept",
                    cause, files.path(".*"))};
}

// Succeeds if the index can still find the pack's keys and holders.
Result<void> verify_pack_index(const PackFiles& files, const Result<PackSummary>& summary) {
    if (!summary) return summary.error();
    for (const PackSection section : {kByKey, kByOperation, kByClientKey}) {
        if (const Result<IndexWords> words = files.read_section(*summary, section); !words)
            return words.error();
    }
    return {};
}

}  // namespace

Archive::Archive(wal::FileSystem& files, Options options)
    : files_(files), options_(std::move(options)), filter_(options_.max_memory) {}

void Archive::maintain(const ClockAnchor& now) {
    if (loaded_) {
        follow_wall_clock(now);
        if (now.instant >= totals_.first_expiry) expire(now.instant);
        if (filter_.wants_sweep()) filter_.sweep();
    }
    if (now.instant >= read_failed_at_ + kReadProblemTime) read_problem_.clear();

    if (now.instant < retry_at_) return;
    problem_.clear();
    if (!loaded_) {
        if (const Result<void> read = load(now); !read) {
            static_cast<void>(delete_garbage(garbage_.size()));
            fail(read.error(), now.instant);
            retry_at_ = now.instant + kLoadRetryInterval;
            return;
        }
    }

    if (const Result<void> deleted = delete_garbage(kDeletionsMax); !deleted)
        fail(deleted.error(), now.instant);
    if (packs_.empty()) return;
    if (const Result<void> saved = save_head(); !saved) fail(saved.error(), now.instant);
}

std::optional<Instant> Archive::next_due() const {
    if (!loaded_ || !problem_.empty()) return retry_at_;
    if (!garbage_.empty() || filter_.wants_sweep()) return Instant::min();
    if (packs_.empty()) return std::nullopt;
    return totals_.first_expiry;
}

// ---- Loading ----------------------------------------------------------------------------------------------

Result<void> Archive::load(const ClockAnchor& now) {
    packs_.clear();
    garbage_.clear();

    const auto bytes = read_part(files_, options_.directory + "/" + kArchiveHeadName, 0, ArchiveHead::kBytes);
    if (!bytes && !is_damage(bytes.error())) return bytes.error();
    const std::optional<ArchiveHead> head = bytes ? decode_archive_head(*bytes) : std::nullopt;
    head_saved_ = head.has_value();
    head_ = head.value_or(ArchiveHead{.salt = files_.random()});
    Result<void> summaries = load_summaries();

    std::int64_t micros = head ? now.wall.unix_micros - head->offset_micros : 0;
    if (packs_.empty()) micros = now.wall.unix_micros;
    const std::int64_t floor = packs_.empty() ? micros : clock_floor();
    micros = std::max(micros, floor);
    downtime_ = std::chrono::microseconds(micros - floor);
    set_back_ = {};
    anchor_ = {.instant = now.instant, .wall = {micros}};
    expire(now.instant);
    if (!summaries) return summaries;
    follow_wall_clock(now);

    if (auto read = load_filter(); !read) return read;
    loaded_ = true;
    update_totals();
    announce_packs(now.instant);
    if (!packs_.empty())
        log_info("store {}: loaded the index of {} older keys", options_.store, totals_.keys);
    return {};
}

// Opening the log has already synced the directory, so the file names are durable.
Result<void> Archive::load_summaries() {
    std::vector<std::string> names;
    if (const wal::IoError error = files_.list(options_.directory, names))
        return wal::failed("read", options_.directory, error);
    std::sort(names.begin(), names.end());

    std::set<std::uint64_t> ids;
    for (const std::string& name : names) {
        if (const auto id = PackFiles::id_in(name)) ids.insert(*id);
    }

    Result<void> result;
    for (const std::uint64_t id : ids) {
        const Result<void> loaded = load_summary(id, names);
        if (loaded) continue;
        // Drop the pack from packs_. Its expiry time is in the unreadable summary, so the pack would
        // otherwise appear to have expired, and would be deleted.
        packs_.erase(id);
        result = unreadable_pack(files_of(id), loaded.error());
    }
    return result;
}

Result<void> Archive::load_summary(std::uint64_t pack_id, const std::vector<std::string>& sorted_names) {
    const PackFiles files = files_of(pack_id);
    const auto has = [&](std::string_view suffix) {
        return std::ranges::binary_search(sorted_names, files.name(suffix));
    };
    const Result<PackSummary> summary = files.read_summary();
    // A pack without its key file is usually left over from a crash, and is deleted. But keep the pack if its
    // index is intact. The index still shows which keys were used, which is enough to keep their retries from
    // being executed.
    if (!has(PackFiles::kKeys)) {
        const Result<void> verified = verify_pack_index(files, summary);
        if (!verified && !is_damage(verified.error())) return verified.error();
        if (!verified) {
            log_info("store {}: deleting {}, whose key file is missing (this can happen after a crash)",
                     options_.store, files.path(".*"));
            discard(pack_id, {});
            return {};
        }
    }

    Pack& pack = packs_[pack_id];
    pack.has_responses = has(PackFiles::kResponses);
    pack.kept = true;
    if (summary) {
        pack.summary = *summary;
        return {};
    }
    const Result<PackIndex> index = rebuild_index(pack_id, summary.error());
    if (!index) return index.error();
    return {};
}

Result<void> Archive::load_filter() {
    // The filter has one item for each key, and one for what the key holds.
    const std::uint64_t items = 2 * totals_.keys;

    // Without this check, the kernel would kill the process during the load, with no explanation. A quarter
    // of the limit stays free for the table and for requests.
    const std::uint64_t needed = options_.memory_in_use.value + items * PackFilter::kItemBytes;
    if (items != 0 && options_.memory_limit && needed > options_.memory_limit->value / 4 * 3) {
        return Error{
            fmt::format("the index of the keys in {} does not fit in the memory limit of {}. No keys are "
                        "lost: raise the limit, and do not delete the directory",
                        options_.directory, to_string(*options_.memory_limit))};
    }
    if (packs_.size() > PackFilter::kSlots)
        return Error{options_.directory +
                     " has too many key files; the store recovers when some of them expire"};

    // Free the filter left by a failed load first, so that two large filters never exist at once.
    filter_ = PackFilter(options_.max_memory);
    filter_ = PackFilter(options_.max_memory, items);
    for (auto& [id, pack] : packs_) {
        const Result<IndexWords> keys = read_section(id, kByKey);
        if (!keys) return unreadable_pack(files_of(id), keys.error());
        const Result<IndexWords> holders = read_holders(id);
        if (!holders) return unreadable_pack(files_of(id), holders.error());
        pack.slot = filter_.add(id, *keys, *holders);
    }
    return {};
}

// Rebuilding an index reads all keys of its pack. Doing that for each index without kByHolder would keep a
// large store from serving, and could fail on a full disk.
Result<IndexWords> Archive::read_holders(std::uint64_t pack_id) {
    Pack& pack = packs_.at(pack_id);
    Result<IndexWords> holders = files_of(pack_id).read_section(pack.summary, kByHolder);
    if (holders) return holders;

    pack.by_holder = false;
    pack.summary.words[kByHolder] = 0;
    Result<IndexWords> client_keys = read_section(pack_id, kByClientKey);
    if (!client_keys) return client_keys;
    return distinct_hashes(std::move(*client_keys));
}

// ---- The clock --------------------------------------------------------------------------------------------

// The archive's clock is never earlier than the latest claim. This way, even if the wall clock went back, a
// key expires at most one TTL after startup. A claim after the expiry of another pack does not count: it was
// made while that pack was kept, and so perhaps by a clock that was ahead.
std::int64_t Archive::clock_floor() const {
    std::uint64_t first_expiry = UINT64_MAX;
    for (const auto& [id, pack] : packs_)
        first_expiry = std::min(first_expiry, pack.summary.last_expiry);

    std::uint64_t floor = 0;
    for (const auto& [id, pack] : packs_) {
        if (pack.summary.last_claim <= first_expiry) floor = std::max(floor, pack.summary.last_claim);
    }
    return static_cast<std::int64_t>(floor);
}

void Archive::set_back(Duration ahead) {
    const Duration step = std::min(ahead, downtime_) - set_back_;
    if (!loaded_ || step <= Duration{}) return;
    set_back_ += step;
    anchor_.instant += step;
    update_totals();
}

void Archive::stop_keeping(Instant now) {
    if (keep_until_ <= now) return;
    keep_until_ = now;
    expire(now);
}

Instant Archive::deletion_time(const Pack& pack) const {
    return std::max(instant_of(pack.summary.last_expiry), pack.kept ? keep_until_ : Instant::min());
}

void Archive::follow_wall_clock(const ClockAnchor& now) {
    using std::chrono::microseconds;
    const std::int64_t micros = anchor_.wall.unix_micros + (now.instant - anchor_.instant) / microseconds(1);
    const std::int64_t offset = now.wall.unix_micros - micros;
    const microseconds step(offset - head_.offset_micros);
    if (step > -kClockStep) lower_offset_at_.reset();
    if (std::chrono::abs(step) < kClockStep) return;

    // A negative step means that the wall clock was set back, so its offset from the archive's clock has
    // dropped. Do not save the lower offset until the existing keys have expired. After a restart, the
    // archive's clock is computed as the wall clock minus the saved offset. If the wall clock were corrected
    // while the process is down, the lower offset would put the archive's clock ahead, and the keys would
    // expire early. The old, higher offset can only make them expire late.
    if (step < Duration{} && !packs_.empty()) {
        if (!lower_offset_at_) lower_offset_at_ = totals_.last_expiry;
        if (now.instant < *lower_offset_at_) return;
    }

    head_.offset_micros = offset;
    head_saved_ = false;
}

Result<void> Archive::save_head() {
    if (head_saved_) return {};
    Result<void> written =
        wal::write_file(files_, options_.directory, kArchiveHeadName, encode_archive_head(head_));
    head_saved_ = written.ok();
    return written;
}

Instant Archive::instant_of(std::uint64_t micros) const {
    return anchor_.instant +
           std::chrono::microseconds(static_cast<std::int64_t>(micros) - anchor_.wall.unix_micros);
}

// ---- Changes ----------------------------------------------------------------------------------------------

bool Archive::begin_writing(Instant now) {
    if (!problem_.empty() || room_for_packs() == 0) return false;
    const Result<void> saved = save_head();
    if (!saved) fail(saved.error(), now);
    return saved.ok();
}

void Archive::add(std::uint64_t pack_id, const Result<PackIndex>& written, Instant now) {
    if (written) {
        const PackFilter::Slot slot =
            filter_.add(pack_id, written->sections[kByKey], written->sections[kByHolder]);
        packs_[pack_id] = {.summary = written->summary, .slot = slot};
        announce_packs(now);
    } else {
        // Delete the failed pack now, because the log may need the disk space immediately. If that fails,
        // maintain() tries again.
        discard(pack_id, {});
        static_cast<void>(delete_garbage(garbage_.size()));
        fail(written.error(), now);
    }
    update_totals();
}

void Archive::shrink_to(std::uint64_t bytes_max, Instant claimed_by) {
    if (totals_.bytes() <= bytes_max || totals_.responses_bytes == 0) return;

    std::multimap<std::uint64_t, std::uint64_t> by_age;
    for (const auto& [id, pack] : packs_) {
        if (pack.has_responses && pack.summary.responses_bytes != 0 &&
            instant_of(pack.summary.last_claim) <= claimed_by)
            by_age.emplace(pack.summary.last_claim, id);
    }
    if (by_age.empty()) return;

    for (const auto& [last_claim, id] : by_age) {
        if (totals_.bytes() <= bytes_max) break;
        Pack& pack = packs_.at(id);
        pack.has_responses = false;
        const std::uint64_t bytes = in_whole_blocks(pack.summary.responses_bytes);
        garbage_.push_back({.path = files_of(id).path(PackFiles::kResponses), .bytes = bytes});
        totals_.responses_bytes -= bytes;
    }
    update_totals();
}

Result<void> Archive::forget(const Digest& key, Instant now) {
    const auto found = find(key, now, Search::kAll);
    if (!found) return found.error();

    // The leftover files of a pack whose write failed may also contain the key. Delete those files durably,
    // so that the key cannot reappear after a crash.
    if (auto deleted = delete_garbage(garbage_.size()); !deleted) return deleted;
    if (const wal::IoError error = files_.sync_directory(options_.directory))
        return wal::failed("sync", options_.directory, error);

    for (const ArchivedKey& entry : *found) {
        if (auto forgotten = files_of(entry.pack_id).forget(entry.offset); !forgotten) return forgotten;
    }
    return {};
}

void Archive::expire(Instant now) {
    std::erase_if(packs_, [&](const auto& entry) {
        const auto& [id, pack] = entry;
        if (deletion_time(pack) > now) return false;
        if (loaded_) filter_.remove(pack.slot);
        discard(id, pack);
        return true;
    });
    update_totals();
    if (loaded_) announce_packs(now);
}

void Archive::announce_packs(Instant now) const {
    PackExpiries expiries;
    for (const auto& [id, pack] : packs_)
        expiries.emplace_hint(expiries.end(), id, pack.summary.last_expiry);
    const std::int64_t micros =
        anchor_.wall.unix_micros + (now - anchor_.instant) / std::chrono::microseconds(1);
    options_.on_packs_changed(std::move(expiries), static_cast<std::uint64_t>(micros));
}

void Archive::discard(std::uint64_t pack_id, const Pack& pack) {
    const PackFiles files = files_of(pack_id);
    const PackSummary& summary = pack.summary;
    garbage_.push_back({.path = files.path(PackFiles::kIndex), .bytes = summary.offset_of(kPackSections)});
    garbage_.push_back({.path = files.path(PackFiles::kUnfinishedKeys)});
    garbage_.push_back({.path = files.path(PackFiles::kKeys), .bytes = summary.keys_bytes});
    garbage_.push_back({.path = files.path(PackFiles::kResponses),
                        .bytes = pack.has_responses ? summary.responses_bytes : 0});
}

// The directory is not synced, because a file that reappears after a power failure is simply deleted again.
Result<void> Archive::delete_garbage(std::size_t files_max) {
    for (; files_max > 0 && !garbage_.empty(); --files_max) {
        const Garbage& file = garbage_.front();
        const wal::IoError error = files_.remove(file.path);
        if (error && error.code != ENOENT) return wal::failed("delete", file.path, error);
        totals_.garbage_bytes -= std::min(totals_.garbage_bytes, file.bytes);
        garbage_.pop_front();
    }
    return {};
}

// ---- Totals and errors ------------------------------------------------------------------------------------

void Archive::update_totals() {
    totals_ = {};
    for (const auto& [id, pack] : packs_) {
        const PackSummary& summary = pack.summary;
        totals_.keys += summary.words[kByKey];
        totals_.keys_bytes +=
            in_whole_blocks(summary.keys_bytes) + in_whole_blocks(summary.offset_of(kPackSections));
        totals_.first_claim = std::min(totals_.first_claim, instant_of(summary.first_claim));
        totals_.first_expiry = std::min(totals_.first_expiry, deletion_time(pack));
        totals_.last_expiry = std::max(totals_.last_expiry, instant_of(summary.last_expiry));
        if (pack.has_responses) {
            totals_.responses_bytes += in_whole_blocks(summary.responses_bytes);
        } else {
            totals_.lost_responses.add(instant_of(summary.last_claim), instant_of(summary.last_expiry));
        }
    }
    for (const Garbage& file : garbage_)
        totals_.garbage_bytes += file.bytes;
}

std::uint64_t Archive::memory_bytes() const {
    return filter_.bytes() + packs_.size() * kPackMemoryBytes;
}

void Archive::fail(const Error& error, Instant now) {
    problem_ = error.message;
    retry_at_ = now + kRetryInterval;
    report(error, now);
}

void Archive::report(const Error& error, Instant now) {
    if (options_.errors != nullptr) options_.errors->add();
    if (error_log_.allows(now)) log_error("store {}: {}", options_.store, error);
}

PackFiles Archive::files_of(std::uint64_t pack_id) const {
    return {.files = files_, .directory = options_.directory, .salt = head_.salt, .id = pack_id};
}

}  // namespace outrider::idempotency
