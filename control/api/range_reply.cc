#include "control/api/range_reply.h"

#include <algorithm>

#include "base/check.h"
#include "control/api/convert.h"
#include "control/store/varint.h"

namespace outrider::api {
namespace {

// These two functions return the encoded size of a protobuf field with a one-byte tag. Protobuf omits a field
// that has its default value.
std::uint64_t number_field_bytes(std::int64_t number) {
    return number == 0 ? 0 : 1 + store::varint_bytes(static_cast<std::uint64_t>(number));
}

std::uint64_t text_field_bytes(std::uint64_t size) {
    return size == 0 ? 0 : 1 + store::varint_bytes(size) + size;
}

// Measures an element of RangeResponse.kvs without copying its value.
std::uint64_t element_bytes(const store::Record& record, bool keys_only) {
    const store::Record::Fields fields = record.fields();
    return text_field_bytes(text_field_bytes(fields.key.size()) + number_field_bytes(fields.create.value) +
                            number_field_bytes(fields.mod.value) + number_field_bytes(fields.version) +
                            text_field_bytes(keys_only ? 0 : fields.value.size()) +
                            number_field_bytes(fields.lease.value));
}

// Returns `text` without its first `front` bytes and its last `back` bytes.
std::string_view without_ends(const std::string& text, std::size_t front, std::size_t back) {
    return std::string_view(text).substr(front, text.size() - front - back);
}

}  // namespace

bool RangeReply::prepare(const store::Store& store) {
    if (prepared_) return true;
    if (!read_.scan(store, limits_.step_keys)) return false;
    const auto records = read_.records();
    const std::size_t end = measured_ + std::min(limits_.step_keys, records.size() - measured_);
    for (; measured_ < end; ++measured_) {
        unsent_bytes_ += element_bytes(*records[measured_], read_.request().keys_only);
        held_bytes_ += records[measured_]->charge();
    }
    prepared_ = measured_ == records.size();
    return prepared_;
}

store::Status RangeReply::status() const {
    const bool too_large = encoding_ == Encoding::kGrpc && unsent_bytes_ > limits_.grpc_bytes_max;
    return too_large ? store::Status::kResponseTooLarge : read_.status();
}

std::uint64_t RangeReply::memory_bytes(const store::Store& store) const {
    return read_.list_bytes() + (read_.overtaken(store) ? held_bytes_ : 0);
}

// Protobuf pieces can simply be concatenated, because the parser merges them. For JSON, each piece is encoded
// as a complete object, and its enclosing brackets are then trimmed.
std::string RangeReply::next(const Identity& identity) {
    require(prepared_ && status() == store::Status::kOk && !done(), "a reply has a next piece");
    const bool first = !begun_;
    begun_ = true;
    std::string out = first ? opening(identity) : std::string();

    const bool keys_only = read_.request().keys_only;
    v3::RangeResponse piece;
    std::uint64_t bytes = 0;
    for (const store::Record* record : read_.records()) {
        if (bytes >= limits_.piece_bytes) break;
        to_proto(*record, *piece.add_kvs(), keys_only);
        bytes += element_bytes(*record, keys_only);
        held_bytes_ -= record->charge();
    }
    unsent_bytes_ -= bytes;
    read_.release(static_cast<std::size_t>(piece.kvs_size()));

    if (encoding_ == Encoding::kGrpc) {
        piece.AppendToString(&out);
    } else if (piece.kvs_size() != 0) {
        // Only the first piece opens the list of keys, and only the last piece closes it.
        const std::string_view dropped_front = first ? "{" : R"({"kvs":[)";
        const std::string_view dropped_back = done() ? "}" : "]}";
        out += ',';
        out += without_ends(to_json(piece), dropped_front.size(), dropped_back.size());
    }
    if (done()) out += closing();
    return out;
}

std::string RangeReply::opening(const Identity& identity) const {
    v3::RangeResponse message;
    write_header(identity, read_.revision(), *message.mutable_header());
    if (encoding_ == Encoding::kJson)
        return std::string(without_ends(to_json(message), /*front=*/0, /*back=*/1));
    std::string out;
    grpc::append_prefix(out, message.ByteSizeLong() + unsent_bytes_ + closing().size());
    message.AppendToString(&out);
    return out;
}

std::string RangeReply::closing() const {
    v3::RangeResponse message;
    message.set_more(read_.more());
    message.set_count(read_.count());
    if (encoding_ == Encoding::kGrpc) return message.SerializeAsString();
    return read_.count() == 0 ? "}" : "," + to_json(message).substr(1);
}

}  // namespace outrider::api
