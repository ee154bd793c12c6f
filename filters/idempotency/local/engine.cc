#include "filters/idempotency/local/engine.h"

#include <algorithm>
#include <cerrno>
#include <ctime>
#include <utility>

#include <fmt/chrono.h>
#include <fmt/format.h>

#include "base/log.h"

namespace outrider::idempotency {
namespace {

constexpr std::size_t kBucketsMax = std::size_t{4} << 20;
constexpr std::uint64_t kMoveBytes = std::uint64_t{512} << 10;  // in one round
// A key may outlive its window by this much, for a late response.
constexpr Duration kLateTime = std::chrono::seconds(60);
constexpr Duration kSegmentAgeMin = std::chrono::seconds(1);
// A sweep may rewrite every key, so it must be rare even with a short window.
constexpr Duration kSweepDelay = std::chrono::seconds(19);
constexpr Duration kLockRetryInterval = std::chrono::milliseconds(20);

std::string hint(const wal::IoError& error) {
    switch (error.code) {
        case ENOENT:
            return "; create the folder above it first";
        case ENOTDIR:
            return "; path must name a directory";
        case EACCES:
        case EPERM:
            return "; give the user that runs outrider the right to write to this folder";
        case EROFS:
            return "; choose a path on a disk that can be written";
        default:
            return {};
    }
}

Bytes in_whole_mebibytes(std::uint64_t bytes) {
    constexpr std::uint64_t kMebibyte = std::uint64_t{1} << 20;
    return {(bytes + kMebibyte - 1) / kMebibyte * kMebibyte};
}

// Errors are ignored: opening the log meets and reports the same ones.
std::uint64_t largest_segment(wal::FileSystem& files, const std::string& directory) {
    std::vector<std::string> names;
    if (files.list(directory, names)) return 0;
    std::uint64_t largest = 0;
    for (const std::string& name : names) {
        if (!wal::parse_segment_name(name)) continue;
        const auto opened =
            files.open(fmt::format("{}/{}", directory, name), wal::FileSystem::OpenMode::kExisting);
        if (!opened.error) largest = std::max(largest, opened.file->size().bytes);
    }
    return largest;
}

// The log is deleted and read by whole segments, so their size must follow max_memory.
std::uint64_t segment_bytes_of(const config::StoreSettings& settings) {
    return std::min(settings.segment_bytes.value, settings.max_memory.value / 4);
}

RoundLimits limits_of(const config::StoreSettings& settings) {
    RoundLimits limits;
    limits.table.bytes_max = settings.max_memory;
    // Expects half the keys that would fit without responses. That costs 1 to 2% of max_memory, and the table
    // never pauses to grow.
    limits.table.keys_expected =
        std::min<std::size_t>(kBucketsMax, settings.max_memory.value / (2 * IdempotencyTable::key_bytes()));
    limits.round_bytes = std::min<std::size_t>(limits.round_bytes, settings.max_memory.value / 4);
    limits.waiting_max = settings.max_waiting;
    limits.log = settings.kind == config::StoreKind::kLog;
    return limits;
}

}  // namespace

LocalEngine::LocalEngine(const config::StoreSettings& settings, Environment env)
    : settings_(settings), env_(std::move(env)), started_(env_.clock()) {}

Result<std::unique_ptr<LocalEngine>> LocalEngine::open(const config::StoreSettings& settings,
                                                       Environment env) {
    std::unique_ptr<LocalEngine> engine(new LocalEngine(settings, std::move(env)));
    if (settings.kind == config::StoreKind::kMemory) {
        engine->make_rounds();
        return engine;
    }
    require(settings.kind == config::StoreKind::kLog, "a local store must be of kind memory or log");
    if (auto opened = engine->open_log(); !opened)
        return opened.error().with_context(fmt::format("store {}", settings.name));
    return engine;
}

void LocalEngine::make_rounds() {
    rounds_ =
        std::make_unique<LocalRounds>(limits_of(settings_), ClockAnchor{started_, env_.wall()}, env_.secret);
}

// A killed process holds its locks until the kernel has torn it down.
Result<std::unique_ptr<wal::FileLock>> LocalEngine::take_lock(const std::string& file) const {
    const std::string path = settings_.path + "/" + file;
    for (Duration waited{};; waited += kLockRetryInterval) {
        wal::FileSystem::Locked locked = env_.files->lock(path, wal::FileSystem::OpenMode::kCreate);
        if (locked.error)
            return Error{fmt::format("cannot lock {}: {}{}", path, locked.error.text(), hint(locked.error))};
        if (locked.lock != nullptr) return std::move(locked.lock);
        if (waited >= env_.lock_timeout)
            return Error{
                fmt::format("{} is locked by {}: is another outrider using it? Each needs a path of its own",
                            settings_.path, locked.holder)};
        env_.delay(kLockRetryInterval);
    }
}

// The kernel would kill a process that goes on reading, and say nothing about the reason. An eighth of the
// limit stays free for what the table does not count.
bool LocalEngine::has_memory_for(std::uint64_t segment_bytes) const {
    const std::uint64_t needed = segment_bytes + rounds_->bytes();
    return !env_.memory_limit || needed == 0 ||
           env_.memory_in_use.value + needed <= env_.memory_limit->value / 8 * 7;
}

Error LocalEngine::too_large_for_memory() const {
    return {fmt::format(
        "the log in {} does not fit into the memory limit of {}. No key is lost: raise the limit "
        "(resources.limits.memory in Kubernetes, MemoryMax= in systemd), and do not delete the log",
        settings_.path, to_string(*env_.memory_limit))};
}

// Nothing is appended while a key of 0.2 lives, so those keys are at the log's front.
Result<void> LocalEngine::refuse_obsolete_keys(std::uint64_t last_position) const {
    if (rounds_->low_water().value_or(last_position + 1) > last_position) return {};
    Instant end = started_;
    rounds_->table().visit_oldest([&](const Digest&, const KeyState& state) {
        end = std::max(end, state.expires);
        return true;
    });
    const auto left = std::chrono::ceil<std::chrono::seconds>(end - started_);
    const std::time_t until = env_.wall().unix_seconds() + left.count() + 1;
    return Error{fmt::format(
        "the log in {0} holds live keys of outrider 0.2, which this version cannot find. Give 0.2 no new "
        "keys, and wait until they have expired at {1:%FT%TZ}. Or give them up: move all *.wal files out "
        "of {0}; a retry of one of their requests is then executed again",
        settings_.path, fmt::gmtime(until))};
}

Result<void> LocalEngine::open_log() {
    if (const wal::IoError failure = env_.files->make_directory(settings_.path))
        return Error{fmt::format("cannot use {}: {}{}", settings_.path, failure.text(), hint(failure))};
    auto locked = take_lock("store.lock");
    if (!locked) return locked.error();
    lock_ = std::move(*locked);
    // Waits for the log's own lock too: a predecessor may hold it slightly longer than store.lock.
    if (auto free = take_lock("lock"); !free) return free.error();
    make_rounds();
    // The log is read one whole segment at a time.
    const std::uint64_t segment_bytes = env_.memory_limit ? largest_segment(*env_.files, settings_.path) : 0;
    if (!has_memory_for(segment_bytes)) return too_large_for_memory();
    std::uint64_t last_obsolete = 0;
    const auto on_record = [&](std::string_view bytes, std::uint64_t position,
                               bool obsolete) -> Result<void> {
        if (obsolete) last_obsolete = position;
        // Once the keys do not fit, the table stays as it is until the end.
        if (!has_memory_for(segment_bytes)) return {};
        return rounds_->recover(bytes, position, started_);
    };
    const auto on_end = [&]() -> Result<void> {
        if (!has_memory_for(segment_bytes)) return too_large_for_memory();
        return refuse_obsolete_keys(last_obsolete);
    };
    auto opened = LocalLog::open(*env_.files,
                                 {.store = settings_.name,
                                  .directory = settings_.path,
                                  .segment_bytes = segment_bytes_of(settings_),
                                  .sync = settings_.sync == config::SyncMode::kGroup,
                                  .clock = env_.clock,
                                  .sync_seconds = env_.metrics.wal_sync,
                                  .errors = env_.metrics.errors},
                                 on_record, on_end);
    if (!opened) return opened.error();
    log_ = std::move(*opened);
    // The last segment's age is unknown, and restarts must not keep that segment young.
    const std::optional<OldestKey> oldest = rounds_->table().oldest();
    log_->rotate_by(oldest ? oldest->claimed + segment_age_max(started_) : started_);
    if (rounds_->bytes() > settings_.max_memory.value) {
        log_warning(
            "store {}: the keys in the log need {}, and max_memory is {}; all are kept without their "
            "responses, but new keys are refused until older ones expire. {}",
            settings_.name, to_string(in_whole_mebibytes(rounds_->bytes())), to_string(settings_.max_memory),
            env_.memory_limit
                ? "Raise max_memory; its default follows the memory limit of " + to_string(*env_.memory_limit)
                : "Raise max_memory");
    }
    if (const auto& torn = log_->recovery().torn)
        log_info(
            "store {}: removed the last {} bytes of {}, an incomplete record, as after a power failure ({})",
            settings_.name, torn->bytes, torn->file, torn->reason);
    return {};
}

// ---- Rounds -----------------------------------------------------------------------------------------------

std::size_t LocalEngine::round(std::span<Command> commands, std::vector<Reply>& replies) {
    const Instant now = env_.clock();
    rewrite_if_due(now);
    rounds_->begin(now);
    std::size_t taken = 0;
    while (taken < commands.size() && taken < kCommandsMax && (taken == 0 || !rounds_->full()))
        rounds_->apply(std::move(commands[taken++]));
    last_round_bytes_ = rounds_->record_bytes();
    synced_ = log_ != nullptr && rounds_->changes() != 0 && settings_.sync == config::SyncMode::kGroup;
    static_cast<void>(commit());
    rounds_->take_replies(replies);
    return taken;
}

void LocalEngine::rewrite_if_due(Instant now) {
    rounds_->set_wall(now, env_.wall());
    // A segment that is too old must not get this round's records.
    if (log_ && !log_->failed() && log_->next_due().value_or(Instant::max()) <= now) maintain();
    if (!log_ || log_->failed()) return;
    const std::size_t pace = std::min(kMoveBytes, settings_.max_memory.value / 4) + last_round_bytes_;
    if (rounds_->rewrite(now, log_wants_moves() ? pace : 0)) static_cast<void>(commit());
}

// Returns a 24th of the longest window, which the remaining time of the youngest key reveals.
Duration LocalEngine::segment_age_max(Instant now) const {
    return std::max((rounds_->table().last_window_end() - now - kLateTime) / 24, kSegmentAgeMin);
}

// A response that dies just after a sweep was planned waits for that sweep and for the next one.
void LocalEngine::sweep(Instant now) {
    const wal::Wal& segments = log_->write_ahead_log();
    const auto vacate = [&](wal::Index record) {
        if (const auto end = segments.end_of_segment(record)) rounds_->move_below(end->value);
    };
    // A damaged segment must leave the log. If a reopening found the damage, the move also restores its keys.
    if (!log_->recovery().damaged.empty()) vacate(log_->recovery().damaged.back().segment);
    if (sweep_ && sweep_->record >= segments.first_index()) {
        if (now < sweep_->at) return;
        vacate(sweep_->record);
    }
    sweep_.reset();
    const wal::Index dead{rounds_->table().newest_dead_response()};
    if (dead >= segments.first_index()) sweep_ = Sweep{dead, now + segment_age_max(now) + kSweepDelay};
}

// True when most of the log is garbage and a few long-lived keys pin its front (log cleaning as in Rosenblum
// and Ousterhout, "The Design and Implementation of a Log-Structured File System", 1992). Live keys take more
// memory than disk, so one pass brings the log below the bound.
bool LocalEngine::log_wants_moves() const {
    return log_ && log_->problem().empty() &&
           (rounds_->must_move() ||
            log_->disk_bytes() > 4 * segment_bytes_of(settings_) + 2 * rounds_->bytes());
}

Result<void> LocalEngine::commit() {
    if (!log_ || rounds_->changes() == 0) {
        const std::uint64_t first = next_position_;
        next_position_ += rounds_->changes();
        rounds_->committed(first);
        return {};
    }
    const std::vector<std::string_view> records = rounds_->records();
    const Result<std::uint64_t> first = log_->write(records);
    if (first) {
        rounds_->committed(*first);
        return {};
    }
    rounds_->failed(log_->failed());
    return first.error();
}

Result<Resolved> LocalEngine::resolve(const Digest& key, Resolution resolution, std::vector<Reply>& replies) {
    rounds_->begin(env_.clock());
    const Resolved resolved = rounds_->propose(key, resolution);
    const Result<void> written = commit();
    if (resolved == Resolved::kResolved && written) {
        rounds_->resolve(key, resolution);
        static_cast<void>(commit());  // the waiters' claims
    }
    rounds_->take_replies(replies);
    if (resolved == Resolved::kResolved && !written)
        return written.error().with_context("the key is unchanged, because the log cannot be written");
    return resolved;
}

void LocalEngine::maintain() {
    if (!log_) return;
    log_->maintain(rounds_->low_water());
    if (log_->failed()) return;
    const Instant now = env_.clock();
    log_->rotate_by(now + segment_age_max(now));
    sweep(now);
}

std::optional<Instant> LocalEngine::next_due() const {
    if (log_ && !log_->failed() && log_wants_moves()) return Instant::min();
    std::optional<Instant> due = rounds_->next_due();
    const auto also = [&due](std::optional<Instant> other) {
        if (other && (!due || *other < *due)) due = other;
    };
    if (log_) also(log_->next_due());
    if (log_ && !log_->failed()) also(rounds_->rewrite_due());
    if (log_ && !log_->failed() && sweep_) also(sweep_->at);
    return due;
}

void LocalEngine::finish() {
    if (log_) log_->finish();
}

StoreStatus LocalEngine::status() const {
    StoreStatus status;
    status.kind = log_ ? "log" : "memory";
    rounds_->describe(status);
    if (log_) status.problem = log_->problem();
    if (status.problem.empty() && rounds_->memory_full())
        status.problem = "max_memory is full: new keys are refused until older keys expire";
    status.ok = status.problem.empty();
    if (!log_) return status;
    status.risks = log_->damage();
    status.disk_bytes = log_->disk_bytes();
    status.segments = log_->segments();
    return status;
}

}  // namespace outrider::idempotency
