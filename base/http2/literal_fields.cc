#include "base/http2/literal_fields.h"

#include <algorithm>
#include <cstdint>

#include "base/bytes.h"
#include "base/http2/field_block.h"

namespace outrider::http2 {
namespace {

// Every peer accepts a frame of this size (RFC 9113 section 4.2). No encoding of a field is as long as the
// field's size in the table.
constexpr std::size_t kFramePayloadMax = 16'384;

// A larger head evicts its own first fields from the table, so the next request finds none of them there.
constexpr std::size_t kTableSize = NGHTTP2_DEFAULT_HEADER_TABLE_SIZE;

// nghttp2 never puts Authorization in the table. From this size on, compressing it costs more CPU time than
// all other headers of a typical request.
constexpr std::size_t kLargeToken = 512;

std::string_view name_of(const nghttp2_nv& field) {
    return {reinterpret_cast<const char*>(field.name), field.namelen};
}

std::size_t size_in_table(const nghttp2_nv& field) {
    return field.namelen + field.valuelen + kFieldOverhead;
}

std::size_t size_in_table(std::span<const nghttp2_nv> fields) {
    std::size_t size = 0;
    for (const nghttp2_nv& field : fields)
        size += size_in_table(field);
    return size;
}

// Writes the length of a string without the Huffman code (RFC 7541 sections 5.1 and 5.2).
void write_length(char*& out, std::size_t length) {
    constexpr std::size_t kSevenBits = 0x7f;
    const auto write = [&out](std::size_t byte) {
        *out = static_cast<char>(byte);
        ++out;
    };
    if (length >= kSevenBits) {
        write(kSevenBits);
        for (length -= kSevenBits; length > kSevenBits; length >>= 7)
            write(0x80 | (length & kSevenBits));
    }
    write(length);
}

}  // namespace

std::size_t count_compressed(std::span<const nghttp2_nv> fields) {
    const std::size_t total = size_in_table(fields);
    if (total > kFramePayloadMax) return fields.size();

    const std::size_t compressed_max = total > kTableSize ? kTableSize / 2 : total;
    std::size_t size = 0;
    for (std::size_t i = 0; i < fields.size(); ++i) {
        size += size_in_table(fields[i]);
        const bool is_large_token =
            fields[i].valuelen >= kLargeToken && iequals(name_of(fields[i]), "authorization");
        if (size > compressed_max || is_large_token) return i;
    }
    return fields.size();
}

std::string encode_literals(std::span<const nghttp2_nv> fields) {
    constexpr char kWithoutIndexing = 0x00;
    constexpr char kNeverIndexed = 0x10;

    std::string block(size_in_table(fields), '\0');
    char* out = block.data();
    for (const nghttp2_nv& field : fields) {
        const std::string_view name = name_of(field);
        // Later proxies must keep a secret out of their tables too (RFC 7541 section 7.1.3).
        const bool is_secret = (field.flags & NGHTTP2_NV_FLAG_NO_INDEX) != 0 ||
                               iequals(name, "authorization") || iequals(name, "cookie");
        *out = is_secret ? kNeverIndexed : kWithoutIndexing;
        ++out;
        write_length(out, name.size());
        out = std::ranges::transform(name, out, [](char c) { return ascii_lower(c); }).out;
        write_length(out, field.valuelen);
        out = std::copy_n(reinterpret_cast<const char*>(field.value), field.valuelen, out);
    }
    block.resize(static_cast<std::size_t>(out - block.data()));
    return block;
}

}  // namespace outrider::http2
