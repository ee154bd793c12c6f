// Keeps the headers of one client of a batch away from the other clients.
//
// A call has one set of response headers, and nothing says which request caused a header. A service may put a
// login token or a new order's ID into a header of any name, so the name alone cannot show that a header is
// harmless. A shared call's header is passed on only if its value has never varied, or if it is one of a few
// headers that describe the server.
#pragma once

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "filters/batch/response_history.h"
#include "filters/filter.h"

namespace outrider::filters {

using BatchFields = std::vector<std::pair<std::string, std::string>>;

// Returns true for a request header that holds a client's address.
bool is_address_field(std::string_view name);

// Appends the address headers that the service would receive for this request. Requests may share a call only
// if they append the same text. Call this after all filters, because they drop, add and rewrite those
// headers.
void append_addresses(std::string& out, const Context& context);

// Returns the headers of a call's response that its client gets, if the call had only one.
BatchFields fields_for_only_client(const http::ResponseHead& head);

// Returns the headers of a shared call's response that all its clients get. `history` must not include this
// response yet.
BatchFields fields_for_all_clients(const http::ResponseHead& head, const ResponseHistory& history);

// Returns a hash of each header line, for ResponseHistory::headers.
std::vector<std::uint64_t> line_hashes(const http::ResponseHead& head);

// Returns true if the response gives a session to an anonymous client, on a route where that ends the sharing
// of calls. `context` belongs to any request of the call.
bool gives_session(const http::ResponseHead& head, const Context& context);

// Returns true if the response to the request may start a session, which its client would not get from a
// shared call.
bool may_get_session(const Context& context, const ResponseHistory& history);

}  // namespace outrider::filters
