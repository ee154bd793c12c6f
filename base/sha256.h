// Computes SHA-256 (FIPS 180-4) incrementally, with OpenSSL.
#pragma once

#include <array>
#include <cstddef>
#include <memory>
#include <string_view>

struct evp_md_ctx_st;

namespace outrider {

class Sha256 {
  public:
    static constexpr std::size_t kBytes = 32;
    using Digest = std::array<unsigned char, kBytes>;

    Sha256();
    Sha256(Sha256&&) noexcept = default;
    Sha256& operator=(Sha256&&) noexcept = default;

    void add(std::string_view bytes);
    Digest finish();  // once; nothing may follow

  private:
    struct Free {
        void operator()(evp_md_ctx_st* context) const;
    };
    std::unique_ptr<evp_md_ctx_st, Free> context_;  // null: finished
};

// HMAC-SHA256 (RFC 2104).
Sha256::Digest hmac_sha256(std::string_view key, std::string_view text);

}  // namespace outrider
