#include "filters/idempotency/stores/local/manifest.h"

#include <cerrno>
#include <utility>

#include "base/log.h"
#include "base/wal/durable_file.h"
#include "filters/idempotency/stores/local/pack_files.h"

namespace outrider::idempotency {
namespace {

constexpr const char* kManifestName = "manifest";
constexpr std::size_t kManifestBytesMax = std::size_t{16} << 20;
constexpr std::size_t kLossReportBytesMax = 1000;
constexpr Duration kManifestRetryInterval = std::chrono::seconds(1);

}  // namespace

Manifest::Manifest(wal::FileSystem& files, std::string store, std::string directory)
    : files_(files), store_(std::move(store)), directory_(std::move(directory)) {}

Result<void> Manifest::load(const wal::Wal& log, WallTime now) {
    const Result<std::string> bytes = read_part(files_, path(kManifestName), 0, kManifestBytesMax);
    if (!bytes && !is_damage(bytes.error())) return bytes.error();
    if (std::optional<ManifestContent> stored = bytes ? decode_manifest(*bytes) : std::nullopt) {
        content_ = std::move(*stored);
        check_segments(log);
    } else if (bytes) {
        note_loss("the manifest is damaged, so other files may be missing");
    }

    if (content_.log_id != log.log_id()) content_.created = now;
    content_.log_id = log.log_id();
    content_.first_record = log.first_index().value;
    return {};
}

// Checks only the first and the last segment, because the log itself detects a gap between two segments.
void Manifest::check_segments(const wal::Wal& log) {
    const wal::Index last{content_.last_segment};

    // A different ID normally means that the log was replaced. But a log also gets a new ID if all of its
    // headers are damaged. That case is not reported here, because damage has its own alert.
    const bool replaced = log.log_id() != content_.log_id && log.recovery().damaged.empty();
    if (replaced || log.last_segment() < last) {
        note_loss(wal::segment_name(last) + " is missing");
    } else if (log.first_index().value > content_.first_record) {
        note_loss("the segment before " + wal::segment_name(log.first_index()) + " is missing");
    }
}

void Manifest::set_packs(PackExpiries packs, std::uint64_t now_micros) {
    if (packs == content_.packs) return;
    std::vector<std::uint64_t> missing;
    for (const auto& [id, expiry] : content_.packs) {
        if (expiry > now_micros && !packs.contains(id)) missing.push_back(id);
    }
    if (!missing.empty()) {
        const PackFiles first{.files = files_, .directory = directory_, .id = missing.front()};
        note_loss(first.name(PackFiles::kKeys) +
                  (missing.size() == 1 ? " is missing"
                                       : fmt::format(" and {} more are missing", missing.size() - 1)));
    }
    content_.packs = std::move(packs);
    saved_ = false;
}

void Manifest::update(const wal::Wal& log, Instant now) {
    if (content_.last_segment != log.last_segment().value) saved_ = false;
    content_.last_segment = log.last_segment().value;

    // A failed save is not reported here, because the log already reports a failing disk.
    if (!saved_ && now >= retry_at_ && !save()) retry_at_ = now + kManifestRetryInterval;
}

Result<void> Manifest::release(wal::Index record) {
    content_.first_record = record.value;
    if (save()) return {};

    // The new manifest cannot be saved. Remove the old manifest, because it would cause the released segments
    // to be reported as missing. If an earlier loss has not been written to disk yet, rename the old manifest
    // with the suffix ".damaged" instead of removing it. A file with that suffix keeps the alert raised.
    const std::string file = path(kManifestName);
    const wal::IoError removal = unsaved_loss_.empty()
                                     ? files_.remove(file)
                                     : files_.rename(file, file + std::string(wal::kDamagedSuffix));
    if (removal && removal.code != ENOENT) return wal::failed("delete", file, removal);
    if (const wal::IoError error = files_.sync_directory(directory_))
        return wal::failed("sync", directory_, error);
    return {};
}

Result<void> Manifest::save() {
    saved_ = false;
    if (!unsaved_loss_.empty()) {
        if (auto written = wal::write_file(files_, directory_, kLossReport, unsaved_loss_); !written)
            return written;
        unsaved_loss_.clear();
    }
    Result<void> written = wal::write_file(files_, directory_, kManifestName, encode_manifest(content_));
    saved_ = written.ok();
    return written;
}

void Manifest::note_loss(const std::string& what) {
    const std::string sentence = fmt::format("in {}, {}", directory_, what);
    log_error("store {}: {}. Retries of the lost keys are executed again; all other keys stay in use", store_,
              sentence);
    const std::string earlier = loss();
    unsaved_loss_ = earlier.empty() ? sentence : sentence + "; " + earlier;
}

std::string Manifest::loss() const {
    if (!unsaved_loss_.empty()) return unsaved_loss_;
    const Result<std::string> stored = read_part(files_, path(kLossReport), 0, kLossReportBytesMax);
    return stored ? *stored : std::string();
}

StoreIdentity Manifest::identity() const {
    return {.id = fmt::format("{:016x}", content_.log_id), .created = content_.created};
}

}  // namespace outrider::idempotency
