#include "base/ed25519.h"

#include <memory>
#include <vector>

#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/rand.h>

#include "base/check.h"
#include "base/hex.h"

namespace outrider::ed25519 {
namespace {

using Octets = std::vector<unsigned char>;
using Key = std::unique_ptr<EVP_PKEY, decltype(&EVP_PKEY_free)>;
using Context = std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)>;

// Describes how a key or a signature is written: a prefix, and then `bytes` bytes in hexadecimal.
struct TextFormat {
    std::string_view prefix;
    std::size_t bytes;

    std::string write(const Octets& raw) const { return std::string(prefix) + to_hex(raw); }

    // Returns no bytes if the text has another form.
    Octets read(std::string_view text) const {
        Octets raw;
        if (!text.starts_with(prefix) || text.size() != prefix.size() + 2 * bytes) return raw;
        if (text.find_first_not_of(kHexLower, prefix.size()) != std::string_view::npos) return raw;
        for (text.remove_prefix(prefix.size()); !text.empty(); text.remove_prefix(2))
            raw.push_back(static_cast<unsigned char>(16 * kHexLower.find(text[0]) + kHexLower.find(text[1])));
        return raw;
    }
};

constexpr TextFormat kPrivate{.prefix = "ed25519-private:", .bytes = 32};
constexpr TextFormat kPublic{.prefix = "ed25519:", .bytes = 32};
constexpr TextFormat kSignature{.prefix = "", .bytes = 64};

Key load_private_key(std::string_view private_key) {
    const Octets raw = kPrivate.read(private_key);
    Key key(EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, nullptr, raw.data(), raw.size()), EVP_PKEY_free);
    require(key != nullptr, "a private key is checked before its use");
    return key;
}

}  // namespace

std::string new_private_key() {
    Octets raw(kPrivate.bytes);
    require(RAND_priv_bytes(raw.data(), static_cast<int>(raw.size())) == 1, "OpenSSL must draw random bytes");
    return kPrivate.write(raw);
}

bool is_private_key(std::string_view text) {
    return !kPrivate.read(text).empty();
}

bool is_public_key(std::string_view text) {
    return !kPublic.read(text).empty();
}

std::string public_key_of(std::string_view private_key) {
    std::size_t size = kPublic.bytes;
    Octets raw(size);
    require(EVP_PKEY_get_raw_public_key(load_private_key(private_key).get(), raw.data(), &size) == 1,
            "OpenSSL must derive a public key");
    return kPublic.write(raw);
}

std::string sign(std::string_view private_key, std::string_view message) {
    const Key key = load_private_key(private_key);
    const Context context(EVP_MD_CTX_new(), EVP_MD_CTX_free);
    std::size_t size = kSignature.bytes;
    Octets raw(size);
    const Octets input(message.begin(), message.end());
    require(EVP_DigestSignInit(context.get(), nullptr, nullptr, nullptr, key.get()) == 1 &&
                EVP_DigestSign(context.get(), raw.data(), &size, input.data(), input.size()) == 1,
            "OpenSSL must sign");
    return kSignature.write(raw);
}

bool verify(std::string_view public_key, std::string_view message, std::string_view signature) {
    const Octets raw_key = kPublic.read(public_key);
    const Octets raw = kSignature.read(signature);
    if (raw_key.empty() || raw.empty()) return false;

    const Key key(EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, nullptr, raw_key.data(), raw_key.size()),
                  EVP_PKEY_free);
    const Context context(EVP_MD_CTX_new(), EVP_MD_CTX_free);
    const Octets input(message.begin(), message.end());
    const bool valid =
        EVP_DigestVerifyInit(context.get(), nullptr, nullptr, nullptr, key.get()) == 1 &&
        EVP_DigestVerify(context.get(), raw.data(), raw.size(), input.data(), input.size()) == 1;
    // OpenSSL keeps one error queue per thread. An error left in that queue would fail the thread's next TLS
    // call.
    ERR_clear_error();
    return valid;
}

}  // namespace outrider::ed25519
