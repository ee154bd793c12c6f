#include "filters/idempotency/local/engine.h"

#include <algorithm>
#include <cerrno>
#include <utility>

#include <fmt/format.h>

#include "base/log.h"

namespace outrider::idempotency {
namespace {

constexpr std::size_t kBucketsMax = std::size_t{4} << 20;
constexpr std::size_t kMoveBytes = std::size_t{512} << 10;  // in one round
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

RoundLimits limits_of(const config::StoreSettings& settings) {
    RoundLimits limits;
    limits.table.bytes_max = settings.max_memory;
    // Expects half the keys that would fit without responses. That costs 1 to 2% of max_memory, and the table
    // never pauses to grow.
    limits.table.keys_expected =
        std::min<std::size_t>(kBucketsMax, settings.max_memory.value / (2 * IdempotencyTable::key_bytes()));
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
        wal::FileSystem::Locked locked = env_.files->lock(path);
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
    auto opened = LocalLog::open(*env_.files,
                                 {.store = settings_.name,
                                  .directory = settings_.path,
                                  .segment_bytes = settings_.segment_bytes.value,
                                  .sync = settings_.sync == config::SyncMode::kGroup,
                                  .clock = env_.clock,
                                  .sync_seconds = env_.metrics.wal_sync,
                                  .errors = env_.metrics.errors},
                                 [&](std::string_view bytes, std::uint64_t position) -> Result<void> {
                                     // Once the keys do not fit, the table stays as it is until the end.
                                     if (!has_memory_for(segment_bytes)) return {};
                                     return rounds_->recover(bytes, position, started_);
                                 });
    if (!opened) return opened.error();
    if (!has_memory_for(segment_bytes)) return too_large_for_memory();
    log_ = std::move(*opened);
    if (rounds_->bytes() > settings_.max_memory.value) {
        log_warning(
            "store {}: the keys in the log need {}, and max_memory is {}; all are kept, but new keys are "
            "refused until older ones expire. {}",
            settings_.name, to_string(in_whole_mebibytes(rounds_->bytes())), to_string(settings_.max_memory),
            env_.memory_limit
                ? "Raise max_memory; its default follows the memory limit of " + to_string(*env_.memory_limit)
                : "Raise max_memory");
    }
    if (const auto& torn = log_->recovery().torn)
        log_info(
            "store {}: removed the last {} bytes of {}, an incomplete record that no response depended on "
            "({})",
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
    synced_ = log_ != nullptr && rounds_->changes() != 0 && settings_.sync == config::SyncMode::kGroup;
    static_cast<void>(commit());
    rounds_->take_replies(replies);
    return taken;
}

void LocalEngine::rewrite_if_due(Instant now) {
    rounds_->set_wall(now, env_.wall());
    if (!log_ || log_->failed()) return;
    if (rounds_->rewrite(now, log_wants_moves() ? kMoveBytes : 0)) static_cast<void>(commit());
}

// True when most of the log is garbage and a few long-lived keys pin its front (log cleaning as in Rosenblum
// and Ousterhout, "The Design and Implementation of a Log-Structured File System", 1992). Live keys take more
// memory than disk, so one pass brings the log below the bound.
bool LocalEngine::log_wants_moves() const {
    return log_ && log_->problem().empty() &&
           (rounds_->needs_restamp() ||
            log_->disk_bytes() > 4 * settings_.segment_bytes.value + 2 * rounds_->bytes());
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
    if (log_) log_->maintain(rounds_->low_water());
}

std::optional<Instant> LocalEngine::next_due() const {
    if (log_ && !log_->failed() && log_wants_moves()) return Instant::min();
    std::optional<Instant> due = rounds_->next_due();
    const auto also = [&due](std::optional<Instant> other) {
        if (other && (!due || *other < *due)) due = other;
    };
    if (log_) also(log_->next_due());
    if (log_ && !log_->failed()) also(rounds_->rewrite_due());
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
    status.disk_bytes = log_->disk_bytes();
    status.segments = log_->segments();
    return status;
}

}  // namespace outrider::idempotency
