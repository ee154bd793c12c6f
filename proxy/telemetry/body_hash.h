// Hashes a request's body while it streams to the upstream, so that DuplicateObserver (duplicates.h) can
// recognize duplicates.
//
// The results depend neither on how the body is split into slices, nor on its multipart boundary, which a
// browser chooses again each time it sends the request.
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

    // Begins a new body. `content_type` is the value of the request's Content-Type header.
    void start(std::uint64_t seed, std::string_view content_type);

    // Hashes the next bytes of the body. The slices are not needed after the call.
    void add(std::span<const std::string_view> slices);

    // Returns the digest of the content type and the body. Call start() before the next add() or finish().
    std::uint64_t finish();

    // Returns the body's first and last kEndBytes, joined. They are enough to recognise GraphQL and JSON-RPC.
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
