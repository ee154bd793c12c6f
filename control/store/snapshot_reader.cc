#include <algorithm>

#include <xxhash.h>

#include "base/little_endian.h"
#include "control/store/snapshot.h"
#include "control/store/varint.h"

namespace outrider::store {
namespace {

bool earlier(const Record* a, const Record* b) {
    if (a->mod() != b->mod()) return a->mod() < b->mod();
    return a->fields().sub < b->fields().sub;
}

}  // namespace

SnapshotReader::SnapshotReader(Records records) : records_(records), store_(std::make_unique<Store>()) {}
SnapshotReader::~SnapshotReader() = default;

Error SnapshotReader::frame_error(std::string_view what) const {
    return Error{"snapshot, frame " + std::to_string(ordinal_) + ": " + std::string(what)};
}

Result<void> SnapshotReader::add(std::string_view bytes) {
    if (!error_.empty()) return Error{error_};

    pending_.append(bytes);
    std::size_t consumed = 0;
    Result<void> result;
    while (result.ok() && pending_.size() - consumed >= kFrameHeaderBytes) {
        const char* header = pending_.data() + consumed;
        const std::uint64_t size = load_little<std::uint32_t>(header);
        if (size == 0 || size > kFrameBytesMax) {
            result = frame_error("its length is out of bounds");
        } else if (load_little<std::uint32_t>(header + kFrameOrdinalOffset) != ordinal_) {
            result = frame_error("a different frame was expected");
        } else if (pending_.size() - consumed - kFrameHeaderBytes < size) {
            break;
        } else {
            const std::string_view payload(header + kFrameHeaderBytes, size);
            checksum_ = XXH3_64bits_withSeed(payload.data(), payload.size(), checksum_ + ordinal_);
            result = checksum_ == load_little<std::uint64_t>(header + kFrameChecksumOffset)
                         ? read_frame(payload)
                         : frame_error("its checksum is wrong");
            consumed += kFrameHeaderBytes + size;
            ++ordinal_;
        }
    }

    pending_.erase(0, consumed);
    if (!result.ok()) error_ = result.error().message;
    return result;
}

Result<void> SnapshotReader::read_frame(std::string_view payload) {
    constexpr std::string_view kKinds = "HLSKE";
    const char kind = payload.front();
    const std::size_t rank = kKinds.find(kind);
    if (rank == std::string_view::npos) return frame_error("its kind is unknown");
    const bool occurs_once = kind == 'H' || kind == 'E';
    const bool is_in_order =
        last_kind_ == 0 ? kind == 'H'
                        : rank > kKinds.find(last_kind_) || (rank == kKinds.find(last_kind_) && !occurs_once);
    if (!is_in_order) return frame_error("its kind is not allowed at this place");

    last_kind_ = kind;
    payload.remove_prefix(1);
    switch (kind) {
        case 'H':
            return read_header(payload);
        case 'L':
            return read_leases(payload);
        case 'S':
            return read_sessions(payload);
        case 'K':
            return read_records(payload);
        default:
            return read_end(payload);
    }
}

Result<void> SnapshotReader::read_header(std::string_view items) {
    Decoder in(items);
    if (in.text() != "OUTRIDER-KV") return frame_error("not a snapshot of a key space");
    if (const std::uint64_t version = in.number(); in.ok() && version != 1)
        return frame_error("its format has version " + std::to_string(version) +
                           "; this version of outrider reads version 1");

    store_->applied_index_ = in.number();
    store_->revision_ = {in.signed_number()};
    store_->compacted_ = {in.signed_number()};
    store_->collected_ = store_->compacted_;
    store_->time_millis_ = in.signed_number();
    records_expected_ = in.number();

    const bool sane = store_->revision_.value >= 1 && store_->revision_.value < INT64_MAX &&
                      store_->compacted_.value >= 0 && store_->compacted_ <= store_->revision_ &&
                      store_->time_millis_ >= 0;
    if (!in.ok() || !in.at_end() || !sane) return frame_error("its header is malformed");
    return {};
}

Result<void> SnapshotReader::read_leases(std::string_view items) {
    Decoder in(items);
    while (in.ok() && !in.at_end()) {
        const LeaseId id{in.signed_number()};
        const std::int64_t ttl = in.signed_number();
        const std::uint64_t granted = in.number();

        const auto& all = store_->leases_.all();
        const bool id_is_valid = id.value != 0 && (all.empty() || all.rbegin()->first < id);
        const bool ttl_is_valid = ttl >= kLeaseTtlSecondsMin && ttl <= kLeaseTtlSecondsMax;
        const bool grant_is_applied = granted != 0 && granted <= store_->applied_index_;
        if (!id_is_valid || !ttl_is_valid || !grant_is_applied) {
            return frame_error("a lease is malformed");
        }
        store_->leases_.grant(id, ttl, granted);
        store_->bytes_ += kLeaseCharge;
    }
    if (!in.ok()) return frame_error("a lease is truncated");
    return {};
}

Result<void> SnapshotReader::read_sessions(std::string_view items) {
    Decoder in(items);
    while (in.ok() && !in.at_end()) {
        const SessionId id{in.number()};
        SessionTable::Session session;
        session.sequence = in.number();
        session.used_millis = in.signed_number();
        session.revision = {in.signed_number()};
        session.stored_response = in.text();

        const auto& all = store_->sessions_.all();
        const bool id_is_valid = id.value != 0 && (all.empty() || all.rbegin()->first < id);
        if (!id_is_valid || all.size() >= kSessionsMax || session.used_millis < 0 ||
            session.stored_response.size() > kStoredResponseBytesMax) {
            return frame_error("a session is malformed");
        }
        store_->sessions_.restore(id, std::move(session));
    }
    if (!in.ok()) return frame_error("a session is truncated");
    return {};
}

Result<void> SnapshotReader::read_records(std::string_view items) {
    Decoder in(items);
    while (in.ok() && !in.at_end()) {
        Record::Fields fields;
        fields.key = in.text();
        fields.mod = {in.signed_number()};
        const std::uint64_t sub = in.number();
        const std::uint8_t kind = in.byte();
        if (sub > UINT32_MAX || kind > 1) return frame_error("a record is malformed");
        fields.sub = static_cast<std::uint32_t>(sub);
        fields.tombstone = kind == 1;
        if (!fields.tombstone) {
            fields.create = {in.signed_number()};
            fields.version = in.signed_number();
            fields.lease = {in.signed_number()};
            fields.value = in.text();
            if (fields.create.value < 1 || fields.create > fields.mod || fields.version < 1)
                return frame_error("a record is malformed");
        }
        if (!in.ok() || fields.mod.value < 1 || fields.mod > store_->revision_)
            return frame_error("a record is malformed");
        if (Result<void> placed = add_record(fields, fields.key.empty()); !placed.ok()) return placed;
    }
    return {};
}

// Checks the record's order and adds it to the store. If `same_key` is true, the record has the same key as
// the previous record.
Result<void> SnapshotReader::add_record(const Record::Fields& decoded, bool same_key) {
    KeyIndex& index = store_->index_;
    Record::Fields fields = decoded;
    Record* before = index.size() > 0 ? index.last() : unkept_.get();
    if (same_key) {
        if (before == nullptr) return frame_error("the first record has no key");
        fields.key = before->key();
        const bool is_newer =
            before->mod() != fields.mod ? before->mod() < fields.mod : before->fields().sub < fields.sub;
        // A snapshot must not contain records that compaction has made obsolete. The previous record
        // is obsolete if it is below the compacted revision, and this record replaced it at or
        // before that revision.
        const bool previous_is_garbage =
            fields.mod <= store_->compacted_ && before->mod() < store_->compacted_;
        if (!is_newer || previous_is_garbage) return frame_error("a key's records are out of order");
    } else if (before != nullptr && before->key() >= fields.key) {
        return frame_error("keys are out of order");
    }
    if (fields.tombstone && fields.mod < store_->compacted_)
        return frame_error("a deletion is older than the compaction");

    Record* record = Record::make(fields, same_key ? before : nullptr);
    store_->account_for(same_key ? before : nullptr, *record);
    if (!same_key) ++keys_;
    if (records_ == Records::kCheckOnly) {
        record->set_prev(nullptr);
        unkept_.reset(record);
        return {};
    }
    if (same_key)
        index.replace_last(record);
    else
        index.append(record);
    if (record->mod() >= store_->compacted_) history_.push_back(record);
    return {};
}

Result<void> SnapshotReader::read_end(std::string_view items) {
    Decoder in(items);
    const std::uint64_t frames = in.number();
    if (!in.ok() || !in.at_end() || frames != ordinal_ || store_->records_ != records_expected_)
        return frame_error("its end does not match what came before it");

    std::sort(history_.begin(), history_.end(), earlier);
    for (std::size_t i = 0; i < history_.size(); ++i) {
        const bool same_revision = i > 0 && history_[i - 1]->mod() == history_[i]->mod();
        const std::uint32_t expected = same_revision ? history_[i - 1]->fields().sub + 1 : 0;
        if (history_[i]->fields().sub != expected)
            return frame_error("the changes of a revision are not numbered from 0 without a gap");
    }

    store_->history_.assign(history_.begin(), history_.end());
    std::vector<Record*>().swap(history_);
    for (auto at = store_->index_.begin(); at.valid(); at.next())
        store_->leases_.replaced(nullptr, at.record());
    return {};
}

Result<std::unique_ptr<Store>> SnapshotReader::finish() {
    if (!error_.empty()) return Error{error_};
    if (last_kind_ != 'E' || !pending_.empty() || store_ == nullptr)
        return frame_error("the snapshot is incomplete");
    return std::move(store_);
}

}  // namespace outrider::store
