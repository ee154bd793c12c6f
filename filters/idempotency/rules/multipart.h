// Separates a multipart body from its boundary (RFC 2046 section 5.1.1). Pure.
//
// Invariant: the sections and the boundary together determine the body. So two bodies with equal sections
// differ in nothing but their delimiters. The parts are not parsed, and a nested boundary is content.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/function_ref.h"

namespace outrider::idempotency {

struct MultipartType {
    std::string_view boundary;  // without quotes
    std::string rest;           // the remaining text
};

// Returns nothing unless `content_type` is multipart/* with exactly one boundary that all servers read alike.
std::optional<MultipartType> multipart_type(std::string_view content_type);

// Passes the text before, between and after the occurrences of "--boundary" that are delimiters. Returns
// false if the close delimiter is missing; the last section is then unfinished. The time is linear in the
// body's size.
bool split_multipart(std::string_view body, std::string_view boundary,
                     FunctionRef<void(std::string_view)> section);

}  // namespace outrider::idempotency
