#include "base/sha256.h"

#include <algorithm>
#include <vector>

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/hex.h"
#include "base/secret.h"

namespace outrider {
namespace {

// The algorithm is fetched once. Otherwise OpenSSL 3 would look it up by name in each call.
const EVP_MD* sha256() {
    static const EVP_MD* const md = EVP_MD_fetch(nullptr, "SHA256", nullptr);
    require(md != nullptr, "OpenSSL must have SHA-256");
    return md;
}

}  // namespace

// OpenSSL 3 deprecates the SHA256_* calls in favor of EVP. They are used anyway, because EVP allocates twice
// for each digest, which costs more than hashing a short string. A request with an idempotency key needs four
// digests.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"

Sha256::Sha256() : context_() {
    require(SHA256_Init(&context_) == 1, "SHA-256 must start");
}

void Sha256::add(std::string_view bytes) {
    require(!finished_, "nothing follows Sha256::finish()");
    require(SHA256_Update(&context_, bytes.data(), bytes.size()) == 1, "SHA-256 must take bytes");
}

Sha256::Digest Sha256::finish() {
    require(!finished_, "Sha256::finish() is called once");
    finished_ = true;

    Digest digest;
    require(SHA256_Final(digest.data(), &context_) == 1, "SHA-256 must end");
    return digest;
}

#pragma GCC diagnostic pop

std::string short_digest(std::string_view text) {
    Sha256 hash;
    hash.add(text);
    return to_hex(hash.finish()).substr(0, 8);
}

Sha256::Digest hmac_sha256(std::string_view key, std::string_view text) {
    Sha256::Digest out{};
    require(HMAC(sha256(), key.data(), static_cast<int>(key.size()),
                 reinterpret_cast<const unsigned char*>(text.data()), text.size(), out.data(),
                 nullptr) != nullptr,
            "OpenSSL must compute an HMAC");
    return out;
}

std::string proofs_of(std::span<const std::string> secrets, std::string_view text) {
    std::string out;
    for (const std::string& secret : bare_secrets(secrets)) {
        if (!out.empty()) out += ',';
        out += to_hex(hmac_sha256(secret, text));
    }
    return out;
}

bool share_a_proof(std::string_view presented, std::string_view expected) {
    for (std::size_t i = 0; i < kProofsMax && !presented.empty(); ++i) {
        const std::string_view one = take_until(presented, ',');
        for (std::string_view rest = expected; !rest.empty();) {
            const std::string_view other = take_until(rest, ',');
            if (one.size() == other.size() && CRYPTO_memcmp(one.data(), other.data(), one.size()) == 0)
                return true;
        }
    }
    return false;
}

}  // namespace outrider
