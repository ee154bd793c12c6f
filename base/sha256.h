// Computes SHA-256 (FIPS 180-4) and HMACs with OpenSSL. A "proof" is an HMAC with which a process shows that
// it knows a shared secret.
#pragma once

#include <array>
#include <cstddef>
#include <span>
#include <string>
#include <string_view>

#include <openssl/sha.h>

namespace outrider {

// Hashes the concatenation of all bytes that are passed to add().
class Sha256 {
  public:
    static constexpr std::size_t kBytes = 32;
    using Digest = std::array<unsigned char, kBytes>;

    Sha256();

    void add(std::string_view bytes);

    // Returns the digest. A later call of add() or finish() aborts the process.
    Digest finish();

  private:
    SHA256_CTX context_;
    bool finished_ = false;
};

// Returns the first eight hexadecimal digits of the SHA-256 of `text`. They tell files apart for people, and
// are too few to authenticate one.
std::string short_digest(std::string_view text);

// Returns the HMAC-SHA256 of `text` (RFC 2104).
Sha256::Digest hmac_sha256(std::string_view key, std::string_view text);

// share_a_proof() reads at most this many of the proofs that a peer presents.
inline constexpr std::size_t kProofsMax = 4;

// Returns the proofs of `text` in hexadecimal, separated by commas. There is one proof for each bare secret.
std::string proofs_of(std::span<const std::string> secrets, std::string_view text);

// Returns whether a peer's list `presented` and our own list `expected` have a proof in common. Both have the
// format of proofs_of(). Each pair is compared in constant time.
bool share_a_proof(std::string_view presented, std::string_view expected);

}  // namespace outrider
