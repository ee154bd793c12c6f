// Remembers what the responses of one target had in common. The response to a shared call may hold data of
// one client outside that client's result. Whatever was also in each earlier response describes the server
// instead, and may be copied to all clients of the call.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <vector>

namespace outrider::filters {

// Holds the hashes that were in every recorded response. It is empty until the first response.
class CommonHashes {
  public:
    // Further hashes of the first response are never common.
    static constexpr std::size_t kMax = 256;

    bool contains(std::uint64_t hash) const { return common_ && std::ranges::binary_search(*common_, hash); }

    // Returns false if an earlier response lacked the hash.
    bool allows(std::uint64_t hash) const { return !common_ || contains(hash); }

    void record(std::vector<std::uint64_t> hashes) {
        std::ranges::sort(hashes);
        if (common_) {
            std::erase_if(*common_,
                          [&](std::uint64_t one) { return !std::ranges::binary_search(hashes, one); });
            return;
        }
        hashes.resize(std::min(hashes.size(), kMax));
        hashes.shrink_to_fit();
        common_ = std::move(hashes);
    }

  private:
    std::optional<std::vector<std::uint64_t>> common_;
};

struct ResponseHistory {
    // Holds the header lines of the 2xx responses (batch_headers.h) that gave each client its result. The
    // items of any other response may be sent again, and a header about one of them would then seem common.
    CommonHashes headers;

    // Holds what the responses of json-field had beside their results (batch_format.h).
    CommonHashes members;

    // True once the target has given a session to an anonymous client.
    bool gives_sessions = false;
};

}  // namespace outrider::filters
