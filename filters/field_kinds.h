// The one table that says what a request's header field means when two requests are compared. Idempotency
// keys, content mode, `observe_duplicates`, batching and pipelining all read it.
//
// Invariants:
//   * An unknown field is content. So a gap in the table keeps requests apart, and never merges them.
//   * A name that looks like a credential is one, whatever else it looks like. Stored keys depend on that.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace outrider::filters {

enum class FieldKind : std::uint8_t {
    kContent,
    kCredential,
    // A signature or a CSRF token is a credential that differs between the requests of one caller.
    kVaryingCredential,
    // The field holds the client's address. Forwarded also holds content; see split_forwarded().
    kAddress,
    // A note of one attempt names, counts or times that attempt. Two copies of a request may differ in it.
    kNote,
    // A trace is a note that says nothing about its sender. So even the parts of a batch may differ in it.
    kTrace,
};

// Case does not matter. Each thread remembers its latest answers, so a known name allocates nothing.
FieldKind field_kind(std::string_view name);

// Judges a field of the response to a batch. It is false for a cookie, and for a field that describes the
// call's whole body or only one of its requests.
bool is_for_every_client(std::string_view field_name);

// Returns one address without its quotes, brackets and port. Each connection of a client has another port.
std::string_view bare_address(std::string_view address);

struct ForwardedParts {
    std::string addresses;  // bare; a comma follows each
    std::string rest;
};

// Takes the values of "for" out of a Forwarded field (RFC 7239 section 5.2). A malformed value stays.
ForwardedParts split_forwarded(std::string_view value);

}  // namespace outrider::filters
