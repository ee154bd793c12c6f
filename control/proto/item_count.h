// Counts the items of an encoded message, before protobuf builds it. An empty item of a list takes 2 bytes on
// the wire and over 100 in memory, so a limit on the encoded size alone does not bound the memory.
//
// An item is an entry of a repeated field, a field that the schema does not have, a repetition of any other
// field, or 8 bytes of a packed list.
#pragma once

#include <bitset>
#include <cstddef>
#include <cstdint>
#include <string_view>

#include <google/protobuf/descriptor.h>
#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/message.h>

namespace outrider::control {

class ItemCounter {
  public:
    // Returns true if `bytes`, as a message of the same type as `message`, has more than `items_max` items.
    // Counting stops at a malformed field, as the parser does.
    static bool exceeds(std::size_t items_max, std::string_view bytes,
                        const google::protobuf::Message& message) {
        if (bytes.size() <= items_max) return false;
        ItemCounter counter(bytes, items_max);
        counter.count_message(*message.GetDescriptor());
        return counter.items_ > items_max;
    }

  private:
    using Field = google::protobuf::FieldDescriptor;

    // The low three bits of a tag, from "Encoding" in protobuf's documentation.
    enum WireType : std::uint8_t { kVarint, kFixed64, kLength, kGroupStart, kGroupEnd, kFixed32 };

    static constexpr std::size_t kPackedItemBytes = 8;
    static constexpr std::size_t kFieldsMax = 64;

    ItemCounter(std::string_view bytes, std::size_t items_max)
        : in_(reinterpret_cast<const std::uint8_t*>(bytes.data()), static_cast<int>(bytes.size())),
          items_max_(items_max) {}

    // These functions return false to stop counting.
    bool count_message(const google::protobuf::Descriptor& type) {
        std::bitset<kFieldsMax> seen;
        std::size_t groups = 0;  // all fields in a group are unknown
        for (std::uint32_t tag = in_.ReadTag(); tag != 0; tag = in_.ReadTag()) {
            const std::uint32_t wire_type = tag & 7;
            const Field* const field =
                groups == 0 ? type.FindFieldByNumber(static_cast<int>(tag >> 3)) : nullptr;
            if (field == nullptr) {
                ++items_;
            } else {
                const std::size_t index = static_cast<std::size_t>(field->index()) % kFieldsMax;
                if (field->is_repeated() || seen[index]) ++items_;
                seen.set(index);
            }
            if (wire_type == kGroupStart) ++groups;
            if (wire_type == kGroupEnd && groups > 0) --groups;
            if (items_ > items_max_ || !count_value(wire_type, field)) return false;
        }
        return true;
    }

    bool count_value(std::uint32_t wire_type, const Field* field) {
        if (wire_type == kFixed64) return in_.Skip(sizeof(std::uint64_t));
        if (wire_type == kFixed32) return in_.Skip(sizeof(std::uint32_t));
        if (wire_type == kGroupStart || wire_type == kGroupEnd) return true;
        std::uint64_t number = 0;
        if (!in_.ReadVarint64(&number)) return false;
        if (wire_type != kLength) return wire_type == kVarint;
        if (number > INT32_MAX) return false;

        const auto size = static_cast<int>(number);
        if (field != nullptr && field->message_type() != nullptr) {
            const auto outer = in_.PushLimit(size);
            if (!in_.IncrementRecursionDepth() || !count_message(*field->message_type())) return false;
            in_.DecrementRecursionDepth();
            in_.PopLimit(outer);
            return true;
        }
        if (field != nullptr && field->cpp_type() != Field::CPPTYPE_STRING)
            items_ += number / kPackedItemBytes;
        return in_.Skip(size);
    }

    google::protobuf::io::CodedInputStream in_;
    const std::size_t items_max_;
    std::size_t items_ = 0;
};

}  // namespace outrider::control
