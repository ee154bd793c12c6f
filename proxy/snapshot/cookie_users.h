// Remembers which credentials have got a new cookie from a cluster. Any worker may read and write it.
//
// Many people send no credentials, the same consent=yes, or a site's one password. A new cookie shows that
// the server may tell them apart, so their requests must not share a pipelined connection.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>

namespace outrider::proxy {

struct CookieUsers {
    // A later digest may evict an earlier one, which then returns with its next cookie.
    void add(std::uint64_t digest) { digests[digest % digests.size()] = digest; }
    bool contains(std::uint64_t digest) const { return digests[digest % digests.size()] == digest; }

    std::atomic<bool> anonymous{false};
    std::array<std::atomic<std::uint64_t>, 8192> digests{};
};

}  // namespace outrider::proxy
