// Reads a caller's name from the names in a certificate, and looks it up in lists of callers. Pure.
//
// Source: the SPIFFE standards "SPIFFE-ID" (section 2) and "X509-SVID" (section 2).
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "base/result.h"

namespace outrider::tls {

inline constexpr std::string_view kSpiffe = "spiffe://";

// "cluster.local" of "spiffe://cluster.local/ns/shop". Empty unless `name` begins like a SPIFFE id.
std::string_view trust_domain(std::string_view name);

struct CallerResult {
    std::string caller;             // empty: no name
    const char* refusal = nullptr;  // static
};
// The caller is the SPIFFE id or, without a URI name, the first DNS name in lower case. It is safe in a
// header field and in a log. An empty `own_domain` accepts every trust domain.
CallerResult caller_of(std::span<const std::string> uris, std::span<const std::string> dns_names,
                       std::string_view own_domain);

// Reads an entry of `callers` or `operators`: a caller, or the beginning of one and a '*'.
Result<std::string> parse_caller_pattern(std::string_view text);
// Reads a DNS name, an IP address or a SPIFFE id.
Result<std::string> parse_server_name(std::string_view text);
// No pattern matches the empty caller.
bool is_listed(std::span<const std::string> patterns, std::string_view caller);

}  // namespace outrider::tls
