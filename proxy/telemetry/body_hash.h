// Hashes a request's body as it passes, for the observer of repeats. Pure.
//
// Invariant: the results depend neither on how the body is cut, nor on its multipart boundary.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>

struct XXH3_state_s;

namespace outrider::proxy {

// A pooled request reuses this object's memory, which stays below 10 KiB.
class BodyHash {
  public:
    static constexpr std::size_t kEndBytes = 256;

    void start(std::uint64_t seed, std::string_view content_type);
    void add(std::span<const std::string_view> slices);
    // Returns the digest of the type and the body. Only start() may follow.
    std::uint64_t finish();
    // Returns the body's first and last kEndBytes, which show its protocol.
    std::string_view ends() const { return ends_; }

  private:
    void hash(std::string_view bytes);
    void hash_without_boundary(std::string_view bytes);
    void keep_ends(std::string_view bytes);

    std::shared_ptr<XXH3_state_s> state_;
    std::string delimiter_;  // empty unless multipart
    // These bytes are not hashed yet, because a delimiter may begin in them.
    std::string pending_;
    std::string ends_;
};

}  // namespace outrider::proxy
