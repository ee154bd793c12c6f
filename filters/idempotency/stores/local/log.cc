#include "filters/idempotency/stores/local/log.h"

#include <algorithm>
#include <cerrno>
#include <utility>
#include <vector>

#include <fmt/format.h>

#include "base/log.h"

namespace outrider::idempotency {
namespace {

// The write-ahead log's record type. It identifies the layout in rules/record.h and the digests in
// rules/key.h.
constexpr std::uint8_t kRecordType = 2;

// Each write checks that the log's last segment still exists. While there are no writes, the same check runs
// at this interval.
constexpr Duration kPresenceCheckInterval = std::chrono::seconds(1);

std::string loss_text(const wal::Recovery::Damage& damage) {
    if (damage.reaches_end)
        return fmt::format("an unknown number of its records are lost, from offset {} on", damage.offset);
    return fmt::format("at most {} of its records are lost, from offset {} on", damage.records_max,
                       damage.offset);
}

}  // namespace

Result<std::unique_ptr<LocalLog>> LocalLog::open(wal::FileSystem& files, Options options,
                                                 const OnRecord& on_record, const wal::OnEnd& on_end) {
    std::unique_ptr<LocalLog> log(new LocalLog(files, std::move(options)));
    const auto take = [&](const wal::Entry& entry) -> Result<void> {
        const Result<void> taken =
            entry.type == kRecordType
                ? on_record(entry.payload, entry.index.value)
                : Error{fmt::format("its type {} is unknown to this version", entry.type)};
        if (taken) return {};
        return Error{
            fmt::format("record {} in {}/{}: {}; start the version of Outrider that wrote the record, or "
                        "give the store an empty directory once clients have stopped retrying",
                        entry.index.value, log->options_.directory, wal::segment_name(entry.position.segment),
                        taken.error()),
            taken.error().code};
    };

    auto opened = wal::Wal::open(files, log->options_.directory, log->wal_options(), take, on_end);
    if (!opened) return opened.error();
    log->adopt(std::move(*opened));
    if (auto loaded = log->manifest_.load(*log->wal_, log->options_.opened); !loaded) return loaded.error();
    log->manifest_.update(*log->wal_, log->options_.clock());
    return log;
}

void LocalLog::adopt(std::unique_ptr<wal::Wal> wal) {
    wal_ = std::move(wal);
    recovery_ = wal_->recovery();
    log_id_ = wal_->log_id();
    confirmed_ = wal_->next_index();
    for (const wal::Recovery::Damage& damage : recovery_.damaged) {
        log_error(
            "store {}: {}/{} is damaged: {}, so a retry may be executed again. All other records stay in "
            "use, and the file is kept with the suffix {}",
            options_.store, options_.directory, wal::segment_name(damage.segment), loss_text(damage),
            wal::kDamagedSuffix);
    }
}

// Describes the damaged and missing files, for the alert. The directory is listed each time, so that damage
// found before a restart is still reported.
std::vector<std::string> LocalLog::damage() const {
    std::vector<std::string> names;
    static_cast<void>(files_.list(options_.directory, names));
    std::vector<std::string> sentences;
    if (std::string missing = manifest_.loss(); !missing.empty()) sentences.push_back(std::move(missing));
    for (const std::string& name : names) {
        if (name == Manifest::kLossReport) continue;
        std::string loss =
            name.ends_with(wal::kDamagedSuffix) ? "the loss was reported in an earlier log message" : "";
        for (const wal::Recovery::Damage& damage : recovery_.damaged) {
            if (name.starts_with(wal::segment_name(damage.segment))) loss = loss_text(damage);
        }
        if (!loss.empty())
            sentences.push_back(fmt::format("{}/{} is damaged: {}", options_.directory, name, loss));
    }
    std::sort(sentences.begin(), sentences.end());
    return sentences;
}

void LocalLog::check_presence() {
    if (failed()) return;
    presence_check_at_ = options_.clock() + kPresenceCheckInterval;
    const std::string path = options_.directory + "/" + wal::segment_name(wal_->last_segment());
    if (files_.open(path, wal::FileSystem::OpenMode::kRead).error.code != ENOENT) return;

    wal_.reset();
    problem_ = path +
               " has disappeared, so new keys are refused. Restore the directory, and restart Outrider. With "
               "an empty directory, retries of earlier requests are executed again";
    log_error("store {}: {}", options_.store, problem_);
}

Result<std::uint64_t> LocalLog::write(std::span<const std::string_view> records) {
    check_presence();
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
        on_write_failed(first.error().message);
        return first.error();
    }

    if (options_.sync) {
        if (const auto synced = sync(); !synced) {
            on_write_failed(synced.error().message);
            return synced.error();
        }
    }

    on_write_succeeded();
    return first->value;
}

Result<void> LocalLog::sync() {
    const Instant begin = options_.clock();
    auto synced = wal_->sync();
    if (options_.sync_seconds != nullptr) options_.sync_seconds->observe(options_.clock() - begin);
    return synced;
}

void LocalLog::on_write_failed(const std::string& what) {
    if (options_.errors != nullptr) options_.errors->add();
    const Instant now = options_.clock();
    if (!problem_logged_ && now >= quiet_until_) {
        log_error("store {}: {}; new keys are refused until the log can be written", options_.store, what);
        problem_logged_ = true;
        quiet_until_ = now + kLogInterval;
    }

    problem_ = what;
    if (wal_->failed() && !reopen_at_) reopen_at_ = now + reopen_delay_;
}

void LocalLog::on_write_succeeded() {
    confirmed_ = wal_->next_index();
    reopen_delay_ = kReopenFirst;
    if (problem_.empty()) return;
    if (problem_logged_)
        log_info("store {}: the write-ahead log in {} can be written again", options_.store,
                 options_.directory);
    problem_logged_ = false;
    problem_.clear();
}

void LocalLog::finish() {
    if (failed()) return;
    if (const auto synced = sync(); !synced) on_write_failed(synced.error().message);
}

std::optional<Instant> LocalLog::next_due() const {
    if (failed()) return reopen_at_;
    return trim_retry_at_ ? trim_retry_at_ : rotate_at_;
}

void LocalLog::rotate_by(Instant time) {
    if (!failed() && !wal_->last_segment_empty()) rotate_at_ = std::min(time, rotate_at_.value_or(time));
}

void LocalLog::maintain(std::optional<std::uint64_t> low_water) {
    const Instant now = options_.clock();
    if (now >= presence_check_at_) check_presence();
    if (failed()) {
        if (reopen_at_ && now >= *reopen_at_) reopen(now, [](auto, auto) { return Result<void>(); });
        return;
    }
    trim(low_water, now);
    if (!failed()) manifest_.update(*wal_, now);
}

// ---- Reopening --------------------------------------------------------------------------------------------

bool LocalLog::read_again(const OnRecord& on_record) {
    reopen(options_.clock(), on_record);
    return !failed();
}

void LocalLog::reopen(Instant now, const OnRecord& on_record) {
    if (const auto opened = reopen_wal(on_record); !opened) {
        if (options_.errors != nullptr) options_.errors->add();
        if (problem_ != opened.error().message) log_error("store {}: {}", options_.store, opened.error());
        problem_ = opened.error().message;
        wal_.reset();
        reopen_delay_ = std::min(2 * reopen_delay_, kReopenMax);
        reopen_at_ = now + reopen_delay_;
        if (lost_confirmed_records_) reopen_at_.reset();
        return;
    }

    reopen_at_.reset();
    // The disk may still be broken, so only a successful write resets the delay.
    reopen_delay_ = std::min(2 * reopen_delay_, kReopenMax);
    log_info("store {}: the write-ahead log in {} is open again", options_.store, options_.directory);
    problem_logged_ = false;
    problem_.clear();
}

Result<void> LocalLog::reopen_wal(const OnRecord& on_record) {
    wal_.reset();  // releases its lock
    auto opened = wal::Wal::open(files_, options_.directory, wal_options(), [&](const wal::Entry& entry) {
        return on_record(entry.payload, entry.index.value);
    });
    if (!opened) return opened.error();

    if ((*opened)->log_id() != log_id_ || (*opened)->next_index() < confirmed_) {
        lost_confirmed_records_ = true;
        return Error{
            fmt::format("the write-ahead log in {} lost records that were already on disk (it ends before "
                        "record {}, not {}); new keys are refused until Outrider is restarted",
                        options_.directory, (*opened)->next_index().value, confirmed_.value)};
    }
    adopt(std::move(*opened));
    return {};
}

// ---- Trimming ---------------------------------------------------------------------------------------------

void LocalLog::trim(std::optional<std::uint64_t> low_water, Instant now) {
    if (trim_retry_at_ && now < *trim_retry_at_) return;
    trim_retry_at_.reset();

    const auto trimmed = release_segments(low_water, now);
    if (trimmed) {
        if (!trim_problem_.empty())
            log_info("store {}: old segments of the log in {} can be deleted again", options_.store,
                     options_.directory);
        trim_problem_.clear();
        return;
    }

    if (wal_->failed()) {
        on_write_failed(trimmed.error().message);
        return;
    }
    if (options_.errors != nullptr) options_.errors->add();
    if (trim_problem_.empty())
        log_error("store {}: {}; will retry every second", options_.store, trimmed.error());
    trim_problem_ = trimmed.error().message;
    trim_retry_at_ = now + kTrimRetryInterval;
}

Result<void> LocalLog::release_segments(std::optional<std::uint64_t> low_water, Instant now) {
    const wal::Index before = low_water ? wal::Index{*low_water} : wal_->next_index();

    // Deletion comes first, because a rotation needs free disk space.
    if (auto released = delete_segments(before); !released) return released;

    if (now < rotate_at_.value_or(Instant::max())) return {};
    if (auto rotated = wal_->rotate(); !rotated) return rotated;
    rotate_at_.reset();
    return delete_segments(before);
}

Result<void> LocalLog::delete_segments(wal::Index before) {
    const std::optional<wal::Index> end = wal_->end_of_segment(wal_->first_index());
    if (!end || *end > before) return {};

    // Live keys may have been written again to a newer segment. Those new records must be durable before the
    // old segment is deleted, so sync even if options_.sync is off.
    if (auto synced = wal_->sync(); !synced) return synced;
    if (auto released = manifest_.release(before); !released) return released;
    return wal_->release(before);
}

}  // namespace outrider::idempotency
