#include "filters/idempotency/local/log.h"

#include <algorithm>
#include <utility>
#include <vector>

#include <fmt/format.h>

#include "base/log.h"

namespace outrider::idempotency {
namespace {

// Marks the layout of rules/record.h. Another user of a log in this directory would use another number.
constexpr std::uint8_t kRecordType = 1;
// A log without live keys is rotated and trimmed above this size, so that dead records do not linger.
constexpr std::uint64_t kDeadBytesMax = std::uint64_t{1} << 20;

// Other errors, such as a missing permission or a newer format, have cures that keep the keys.
Error with_advice_on_damage(Error error, const std::string& directory) {
    if (error.code != Error::Code::kDamaged) return error;
    error.message = fmt::format(
        "{}. Check the disk, and keep the files. To start without them, move all *.wal files out of {}. "
        "That forgets every key, so a retry of an executed request is executed again. If that must not "
        "happen, first wait until clients have stopped retrying, at most for the routes' `window`",
        error, directory);
    return error;
}

}  // namespace

Result<std::unique_ptr<LocalLog>> LocalLog::open(wal::FileSystem& files, Options options,
                                                 const OnRecord& on_record) {
    std::unique_ptr<LocalLog> log(new LocalLog(files, std::move(options)));
    const auto take = [&](const wal::Entry& entry) -> Result<void> {
        const Result<void> taken =
            entry.type == kRecordType
                ? on_record(entry.payload, entry.index.value)
                : Error{fmt::format("its type {} is unknown to this version", entry.type)};
        if (taken) return {};
        return Error{
            fmt::format("record {} in {}/{}: {}; start the version of outrider that wrote the record, "
                        "or give the store an empty directory once no client retries",
                        entry.index.value, log->options_.directory, wal::segment_name(entry.position.segment),
                        taken.error()),
            taken.error().code};
    };
    auto opened = wal::Wal::open(files, log->options_.directory, log->wal_options(), take);
    if (!opened) return with_advice_on_damage(opened.error(), log->options_.directory);
    log->wal_ = std::move(*opened);
    log->recovery_ = log->wal_->recovery();
    log->log_id_ = log->wal_->log_id();
    log->confirmed_ = log->wal_->next_index();
    return log;
}

Result<std::uint64_t> LocalLog::write(std::span<const std::string_view> records) {
    if (failed()) {
        // The failure was already logged, but each refused write is counted.
        if (options_.errors != nullptr) options_.errors->add();
        return Error{problem_};
    }
    std::vector<wal::Record> list;
    list.reserve(records.size());
    for (const std::string_view record : records)
        list.push_back({kRecordType, record});
    const Result<wal::Index> first = wal_->append(list);
    if (!first) {
        write_failed(first.error().message);
        return first.error();
    }
    if (options_.sync) {
        if (const auto synced = sync(); !synced) {
            write_failed(synced.error().message);
            return synced.error();
        }
    }
    written();
    return first->value;
}

Result<void> LocalLog::sync() {
    const Instant begin = options_.clock();
    auto synced = wal_->sync();
    if (options_.sync_seconds != nullptr) options_.sync_seconds->observe(options_.clock() - begin);
    return synced;
}

void LocalLog::write_failed(const std::string& what) {
    if (options_.errors != nullptr) options_.errors->add();
    const Instant now = options_.clock();
    if (!problem_logged_ && now >= quiet_until_) {
        log_error("store {}: {}; new keys are refused until the log can be written", options_.store, what);
        problem_logged_ = true;
        quiet_until_ = now + kLogInterval;
    }
    problem_ = what;
    if (wal_->failed() && !reopen_at_) reopen_at_ = now + reopen_after_;
}

void LocalLog::written() {
    confirmed_ = wal_->next_index();
    reopen_after_ = kReopenFirst;
    if (problem_.empty()) return;
    if (problem_logged_)
        log_info("store {}: the write-ahead log in {} can be written again", options_.store,
                 options_.directory);
    problem_logged_ = false;
    problem_.clear();
}

void LocalLog::finish() {
    if (failed()) return;
    if (const auto synced = sync(); !synced) write_failed(synced.error().message);
}

std::optional<Instant> LocalLog::next_due() const {
    return failed() ? reopen_at_ : trim_at_;
}

void LocalLog::maintain(std::optional<std::uint64_t> low_water) {
    if (failed()) {
        if (!reopen_at_) return;
        const Instant now = options_.clock();
        if (now >= *reopen_at_) reopen(now);
        return;
    }
    // The clock is read only if there is something to do.
    if (!trim_at_ && wal_->segment_count() == 1 && (low_water || wal_->disk_bytes() <= kDeadBytesMax)) return;
    trim(low_water, options_.clock());
}

// ---- Reopening --------------------------------------------------------------------------------------------

void LocalLog::reopen(Instant now) {
    if (const auto opened = reopen_wal(); !opened) {
        if (options_.errors != nullptr) options_.errors->add();
        if (problem_ != opened.error().message) log_error("store {}: {}", options_.store, opened.error());
        problem_ = opened.error().message;
        wal_.reset();
        reopen_after_ = std::min(2 * reopen_after_, kReopenMax);
        reopen_at_ = now + reopen_after_;
        if (lost_) reopen_at_.reset();
        return;
    }
    reopen_at_.reset();
    reopen_after_ = std::min(2 * reopen_after_, kReopenMax);  // until a write succeeds
    confirmed_ = wal_->next_index();
    log_info("store {}: the write-ahead log in {} is open again", options_.store, options_.directory);
    problem_logged_ = false;
    problem_.clear();
}

Result<void> LocalLog::reopen_wal() {
    wal_.reset();  // releases its lock
    auto opened = wal::Wal::open(files_, options_.directory, wal_options(),
                                 [](const wal::Entry&) { return Result<void>(); });
    if (!opened) return opened.error();
    if ((*opened)->log_id() != log_id_ || (*opened)->next_index() < confirmed_) {
        lost_ = true;
        return Error{
            fmt::format("the write-ahead log in {} lost records that were on the disk (it ends before record "
                        "{}, not {}); new keys are refused until outrider is restarted",
                        options_.directory, (*opened)->next_index().value, confirmed_.value)};
    }
    wal_ = std::move(*opened);
    return {};
}

// ---- Trimming ---------------------------------------------------------------------------------------------

void LocalLog::trim(std::optional<std::uint64_t> low_water, Instant now) {
    if (trim_at_ && now < *trim_at_) return;
    trim_at_.reset();
    const auto trimmed = release_segments(low_water);
    if (trimmed) {
        if (!trim_problem_.empty())
            log_info("store {}: segments of the log in {} are deleted again", options_.store,
                     options_.directory);
        trim_problem_.clear();
        return;
    }
    if (wal_->failed()) return write_failed(trimmed.error().message);
    if (options_.errors != nullptr) options_.errors->add();
    if (trim_problem_.empty())
        log_error("store {}: {}; will retry every second", options_.store, trimmed.error());
    trim_problem_ = trimmed.error().message;
    trim_at_ = now + kTrimRetryInterval;
}

Result<void> LocalLog::release_segments(std::optional<std::uint64_t> low_water) {
    const wal::Index before = low_water ? wal::Index{*low_water} : wal_->next_index();
    if (auto released = wal_->release(before); !released) return released;
    // Only the active segment is left. Without live keys, all of that segment is garbage.
    if (low_water || wal_->disk_bytes() <= kDeadBytesMax) return {};
    if (auto rotated = wal_->rotate(); !rotated) return rotated;
    return wal_->release(wal_->next_index());
}

}  // namespace outrider::idempotency
