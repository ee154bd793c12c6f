#include <xxhash.h>

#include "base/check.h"
#include "base/little_endian.h"
#include "control/store/snapshot.h"
#include "control/store/varint.h"

namespace outrider::store {

SnapshotWriter::SnapshotWriter(Store& store)
    : store_(store), applied_index_(store.applied_index()), revision_(store.revision()) {
    store.collect(SIZE_MAX);
    require(!store.collecting(), "a snapshot requires a fully collected store");
    ++store_.walks_;
    write_tables();
}

SnapshotWriter::~SnapshotWriter() {
    --store_.walks_;
}

void SnapshotWriter::begin_frame(char kind) {
    payload_.assign(1, kind);
}

void SnapshotWriter::end_frame() {
    checksum_ = XXH3_64bits_withSeed(payload_.data(), payload_.size(), checksum_ + ordinal_);
    char header[kFrameHeaderBytes];
    store_little(header, static_cast<std::uint32_t>(payload_.size()));
    store_little(header + kFrameOrdinalOffset, ordinal_);
    store_little(header + kFrameChecksumOffset, checksum_);
    ++ordinal_;
    ready_.append(header, sizeof header).append(payload_);
}

// Writes the frames for the header, the leases and the sessions. A frame is skipped if it has no items, in
// which case its payload is just one byte: the frame's kind.
void SnapshotWriter::write_tables() {
    Encoder out(payload_);
    begin_frame('H');
    out.text("OUTRIDER-KV");
    out.number(1);
    out.number(applied_index_);
    out.signed_number(revision_.value);
    out.signed_number(store_.compacted_.value);
    out.signed_number(store_.time_millis_);
    out.number(store_.records_);
    end_frame();

    begin_frame('L');
    for (const auto& [id, lease] : store_.leases_.all()) {
        out.signed_number(id.value);
        out.signed_number(lease.ttl_seconds);
        out.number(lease.granted);
        if (payload_.size() < kFrameBytes) continue;
        end_frame();
        begin_frame('L');
    }
    if (payload_.size() > 1) end_frame();

    begin_frame('S');
    for (const auto& [id, session] : store_.sessions_.all()) {
        out.number(id.value);
        out.number(session.sequence);
        out.signed_number(session.used_millis);
        out.signed_number(session.revision.value);
        out.text(session.stored_response);
        if (payload_.size() < kFrameBytes) continue;
        end_frame();
        begin_frame('S');
    }
    if (payload_.size() > 1) end_frame();
}

void SnapshotWriter::write_record(const Record& record, bool same_key) {
    Encoder out(payload_);
    const Record::Fields fields = record.fields();
    out.text(same_key ? std::string_view() : fields.key);
    out.signed_number(fields.mod.value);
    out.number(fields.sub);
    out.byte(fields.tombstone ? 1 : 0);
    if (fields.tombstone) return;
    out.signed_number(fields.create.value);
    out.signed_number(fields.version);
    out.signed_number(fields.lease.value);
    out.text(fields.value);
}

// Writes one frame. Returns false when no record is left.
bool SnapshotWriter::write_records() {
    begin_frame('K');
    auto at = store_.index_.lower_bound(next_key_);
    while (payload_.size() < kFrameBytes) {
        if (chain_.empty()) {
            if (!at.valid()) break;
            for (const Record* record = at_revision(at.record(), revision_); record != nullptr;
                 record = record->prev())
                chain_.push_back(record);
            next_key_.assign(at.record()->key()).push_back('\0');  // the smallest later key
            same_key_ = false;
            at.next();
            continue;
        }
        write_record(*chain_.back(), same_key_);
        same_key_ = true;
        chain_.pop_back();
    }
    if (payload_.size() == 1) return false;
    end_frame();
    return true;
}

bool SnapshotWriter::next(std::string& out) {
    if (taken_ == ready_.size()) {
        ready_.clear();
        taken_ = 0;
        if (at_end_) return false;
        if (!write_records()) {
            Encoder items(payload_);
            begin_frame('E');
            items.number(ordinal_);
            end_frame();
            at_end_ = true;
        }
    }
    const auto size = load_little<std::uint32_t>(ready_.data() + taken_);
    out.append(ready_, taken_, kFrameHeaderBytes + size);
    taken_ += kFrameHeaderBytes + size;
    return true;
}

}  // namespace outrider::store
