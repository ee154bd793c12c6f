// Computes SHA-256 (FIPS 180-4) incrementally, with OpenSSL.
#pragma once

#include <array>
#include <cstddef>
#include <span>
#include <string>
#include <string_view>

#include <openssl/sha.h>

namespace outrider {

class Sha256 {
  public:
    static constexpr std::size_t kBytes = 32;
    using Digest = std::array<unsigned char, kBytes>;

    Sha256();

    void add(std::string_view bytes);
    Digest finish();  // once; nothing may follow

  private:
    SHA256_CTX context_;
    bool finished_ = false;
};

// HMAC-SHA256 (RFC 2104).
Sha256::Digest hmac_sha256(std::string_view key, std::string_view text);

inline constexpr std::size_t kProofsMax = 4;
// Returns one HMAC of `text` for each secret, in hexadecimal and separated by commas.
std::string proofs_of(std::span<const std::string> secrets, std::string_view text);
// Returns true if two such lists have an HMAC in common. It compares each pair in constant time.
bool share_a_proof(std::string_view said, std::string_view known);

}  // namespace outrider
