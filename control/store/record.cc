#include "control/store/record.h"

#include <algorithm>
#include <cstring>
#include <new>

#include "control/store/varint.h"

namespace outrider::store {
namespace {

unsigned char* write_text(unsigned char* out, std::string_view text) {
    if (!text.empty()) std::memcpy(out, text.data(), text.size());
    return out + text.size();
}

std::string_view read_text(const unsigned char*& in, std::size_t size) {
    const std::string_view text(reinterpret_cast<const char*>(in), size);
    in += size;
    return text;
}

}  // namespace

Record* Record::make(const Fields& fields, Record* prev) {
    const auto age = static_cast<std::uint64_t>(fields.mod.value - fields.create.value);
    const auto version = static_cast<std::uint64_t>(fields.version);
    const bool leased = !fields.tombstone && fields.lease.value != 0;
    std::size_t packed_bytes = varint_bytes(fields.key.size()) + fields.key.size() + varint_bytes(fields.sub);
    if (!fields.tombstone) {
        packed_bytes += varint_bytes(age) + varint_bytes(version) + varint_bytes(fields.value.size()) +
                        fields.value.size();
    }
    if (leased) packed_bytes += sizeof fields.lease.value;

    static_assert(offsetof(Record, flags_) + 1 == kFixedBytes);
    const std::size_t bytes = std::max(sizeof(Record), kFixedBytes + packed_bytes);
    auto* record = new (::operator new(bytes)) Record;
    record->prev_ = prev;
    record->mod_ = fields.mod.value;
    record->flags_ = static_cast<std::uint8_t>((fields.tombstone ? kTombstone : 0) | (leased ? kLeased : 0));

    unsigned char* out = reinterpret_cast<unsigned char*>(record) + kFixedBytes;
    out = write_varint(out, fields.key.size());
    out = write_text(out, fields.key);
    out = write_varint(out, fields.sub);
    if (fields.tombstone) return record;
    out = write_varint(out, age);
    out = write_varint(out, version);
    out = write_varint(out, fields.value.size());
    out = write_text(out, fields.value);
    if (leased) std::memcpy(out, &fields.lease.value, sizeof fields.lease.value);
    return record;
}

void Record::release(const Record* record) {
    --record->references_;
    if (record->references_ == 0) ::operator delete(const_cast<Record*>(record));
}

std::string_view Record::key() const {
    const unsigned char* in = packed();
    const std::size_t size = read_varint(in);
    return {reinterpret_cast<const char*>(in), size};
}

Record::Fields Record::fields() const {
    Fields fields;
    const unsigned char* in = packed();
    const std::size_t key_bytes = read_varint(in);
    fields.key = read_text(in, key_bytes);
    fields.mod = mod();
    fields.sub = static_cast<std::uint32_t>(read_varint(in));
    fields.tombstone = tombstone();
    if (fields.tombstone) return fields;
    fields.create = {mod_ - static_cast<std::int64_t>(read_varint(in))};
    fields.version = static_cast<std::int64_t>(read_varint(in));
    const std::size_t value_bytes = read_varint(in);
    fields.value = read_text(in, value_bytes);
    if ((flags_ & kLeased) != 0) std::memcpy(&fields.lease.value, in, sizeof fields.lease.value);
    return fields;
}

KeyValue Record::key_value() const {
    const Fields fields = this->fields();
    return {std::string(fields.key),   fields.create, fields.mod, fields.version,
            std::string(fields.value), fields.lease};
}

std::uint64_t Record::charge() const {
    const Fields fields = this->fields();
    return kRecordCharge + fields.key.size() + fields.value.size();
}

}  // namespace outrider::store
