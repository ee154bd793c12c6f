// Writes the bulk of a large request head as plain HPACK literals (RFC 7541 sections 6.2.2 and 6.2.3). Pure.
//
// nghttp2 applies the Huffman code to every field that is not in HPACK's table, and has no option against
// that. It saves about a fifth of the bytes, but with a large token or many headers, it takes a third of the
// request's CPU time. So nghttp2 gets only the first fields of such a head, and the others are appended to
// its HEADERS frame. These literals do not change the table, so nghttp2's copy of it stays right.
#pragma once

#include <cstddef>
#include <span>
#include <string>

#include <nghttp2/nghttp2.h>

namespace outrider::http2 {

// Returns how many of the first fields nghttp2 should compress. If that is not all of them, the whole head
// fits in one frame. The first field must be :method, which nghttp2 needs to see.
std::size_t count_compressed(std::span<const nghttp2_nv> fields);

// Returns the fields as a part of a header block, with their names in lower case.
std::string encode_literals(std::span<const nghttp2_nv> fields);

}  // namespace outrider::http2
