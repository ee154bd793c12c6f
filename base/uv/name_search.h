// Decides which names one DNS lookup queries, and what their answers add up to. resolver.h sends the queries.
// The code does no I/O.
//
// A lookup tries its "candidates" in turn: the name with each search domain, and the name itself
// (resolv.conf(5)). The candidate that last had addresses is the name's "source".
//
// Invariants
//   * A failed query changes nothing: the source's last A or AAAA records stay in use. NXDOMAIN and an empty
//     answer are not failures.
//   * The search continues after a server failure, as in the C library, but never past a failing source.
//     Otherwise an outage of the cluster's DNS would send `pay.shop` to the public host of that name.
//   * For the same reason, a failure of the first search domain, which is the cluster's own, rules out the
//     name itself, unless it is the source or has no dot. Later domains may be broken for good.
//   * A timeout ends the search, because each further candidate would probably take as long.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/time.h"

namespace outrider::uv {

enum class ResolveFailure : std::uint8_t {
    // The name is invalid or does not exist, or it has no record of the requested type.
    kNotFound,
    kTimeout,  // no server responded in time
    // A server refused or failed, no server was reachable, or lookups_max was exceeded.
    kServerFailure,
    kMalformed,  // the response does not parse
};
const char* to_string(ResolveFailure failure);  // "not found", "timeout", ...

struct ResolveError {
    ResolveFailure failure = ResolveFailure::kServerFailure;

    // For example: "ledger.default: not found (Domain name not found)".
    std::string message;
};

struct ResolvedAddresses {
    // The list is never empty and has no duplicates. IPv4 comes before IPv6, which has no brackets.
    std::vector<std::string> ips;
    Duration ttl{};  // minimum over records and CNAMEs

    // If some of the addresses are from an earlier lookup, this says why their query has failed.
    std::string stale_because{};

    // Holds the name that had the addresses, with its search domain and a final dot. It is empty unless the
    // addresses come from DNS.
    std::string source{};
};

using Resolution = std::variant<ResolvedAddresses, ResolveError>;

struct SearchList {
    std::vector<std::string> domains{};

    // A name with at least this many dots is tried as it is before the domains, and otherwise after them.
    std::size_t ndots = 1;
};

// Applies the `search`, `domain` and `options ndots:N` lines of a resolv.conf to `defaults`.
SearchList read_search_list(std::string_view resolv_conf, SearchList defaults);

// Checks the length limits of RFC 1035 section 2.3.4, and leaves it to the DNS server to check the
// characters.
bool is_valid_dns_name(std::string_view name);

// The result of one query, for either the A or the AAAA records.
struct FamilyAnswer {
    std::vector<std::string> ips{};
    Duration ttl = Duration::max();
    std::optional<ResolveError> error{};  // set if `ips` is empty

    // The answer was NXDOMAIN, which also speaks for the other family.
    bool no_such_name = false;

    bool failed() const { return error && error->failure != ResolveFailure::kNotFound; }
};
using FamilyAnswers = std::array<FamilyAnswer, 2>;  // IPv4, IPv6

// Returns false if this host certainly cannot send to the address.
using RouteCheck = bool (*)(const std::string& ip);

// Joins the addresses of both families, of which at least one must have some. Omits a family in which no
// address has a route, provided that an address of the other family has one.
ResolvedAddresses usable_addresses(const FamilyAnswers& answers, RouteCheck has_route);

// What the earlier lookups of one name have found.
struct KnownName {
    std::string source;  // empty before the first success
    std::array<std::vector<std::string>, 2> ips;
};

class NameSearch {
  public:
    // `name` must be valid.
    NameSearch(const std::string& name, const SearchList& list, RouteCheck has_route);

    // Returns the name to query now. It ends with a dot.
    const std::string& candidate() const { return candidates_[next_]; }

    // Takes the answers for candidate(), and updates `known`. Returns the result of the lookup, or nullopt if
    // the caller must query the next candidate().
    std::optional<Resolution> on_answers(FamilyAnswers answers, KnownName& known);

  private:
    std::vector<std::string> candidates_;
    std::size_t next_ = 0;
    RouteCheck has_route_;

    // The first failure that the search has skipped.
    std::optional<ResolveError> skipped_;

    // The source's answer, if it no longer has addresses.
    std::optional<ResolveError> source_gone_;
};

}  // namespace outrider::uv
