// Splits a multipart body at its boundary (RFC 2046 section 5.1.1). SDKs choose a new boundary for each
// retry, so a request's fingerprint (key.h) covers only the sections between the delimiters.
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
    // This is the boundary without quotes. It points into the Content-Type that was parsed.
    std::string_view boundary;

    // This is the Content-Type without the boundary's value.
    std::string rest;
};

// Parses a Content-Type. Returns nullopt unless the type is multipart/* with exactly one boundary. A boundary
// that servers might read differently, such as one with an escape, also gives nullopt.
std::optional<MultipartType> multipart_type(std::string_view content_type);

// Calls `section` with the text before, between and after the delimiters ("--boundary"), in order. Returns
// false if the close delimiter is missing; the last section is then incomplete. The time is linear in the
// body's size.
bool split_multipart(std::string_view body, std::string_view boundary,
                     FunctionRef<void(std::string_view)> section);

}  // namespace outrider::idempotency
