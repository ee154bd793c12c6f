#include "control/mesh/sealing.h"

#include <array>
#include <memory>

#include <openssl/evp.h>
#include <openssl/rand.h>

#include "base/check.h"
#include "base/sha256.h"

namespace outrider::mesh {

namespace {
constexpr char kFormat = 1;

unsigned char* bytes_of(std::string& text) {
    return reinterpret_cast<unsigned char*>(text.data());
}

using Key = Sha256::Digest;

// Derives the sender's key by HKDF-SHA256 (RFC 5869). The key is one block long, so each of HKDF's two steps
// is one HMAC.
Key key_of(std::string_view secret, std::string_view sender) {
    const Key extracted = hmac_sha256(sender, secret);
    return hmac_sha256({reinterpret_cast<const char*>(extracted.data()), extracted.size()},
                       "outrider datagrams\x01");
}

// Runs AES-256-GCM over `text`, in place. Sealing writes the tag. Opening returns false on a tag mismatch.
bool crypt(bool sealing, const Key& key, std::uint64_t counter, std::string& text, std::string& tag) {
    // GCM's nonce has 12 bytes: four zeros, and the counter.
    std::string nonce(4, '\0');
    append_number(nonce, counter);

    const std::unique_ptr<EVP_CIPHER_CTX, decltype(&EVP_CIPHER_CTX_free)> context(EVP_CIPHER_CTX_new(),
                                                                                  EVP_CIPHER_CTX_free);
    EVP_CIPHER_CTX* const cipher = context.get();
    int size = 0;
    require(EVP_CipherInit_ex2(cipher, EVP_aes_256_gcm(), key.data(), bytes_of(nonce), sealing ? 1 : 0,
                               nullptr) == 1,
            "OpenSSL must have AES-256-GCM");
    require(
        EVP_CipherUpdate(cipher, bytes_of(text), &size, bytes_of(text), static_cast<int>(text.size())) == 1,
        "AES-256-GCM must take the text");

    if (!sealing) EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_AEAD_SET_TAG, kTagSize, tag.data());
    std::array<unsigned char, 16> nothing{};  // GCM's final step outputs nothing
    if (EVP_CipherFinal_ex(cipher, nothing.data(), &size) != 1) return false;
    if (sealing) EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_AEAD_GET_TAG, kTagSize, tag.data());
    return true;
}

}  // namespace

std::string new_id() {
    std::string id(kIdSize, '\0');
    require(RAND_bytes(reinterpret_cast<unsigned char*>(id.data()), kIdSize) == 1,
            "OpenSSL must have random bytes");
    return id;
}

void append_number(std::string& out, std::uint64_t number) {
    for (int shift = 56; shift >= 0; shift -= 8)
        out += static_cast<char>(number >> shift);
}

std::uint64_t read_number(std::string_view bytes) {
    std::uint64_t number = 0;
    for (const char byte : bytes)
        number = number << 8 | static_cast<unsigned char>(byte);
    return number;
}

std::string seal(std::string_view secret, std::string_view sender, std::uint64_t counter,
                 std::string_view content) {
    require(sender.size() == kIdSize, "an id has 16 bytes");
    require(content.size() <= kContentMax, "the content fits a datagram");

    std::string text(content);
    std::string tag(kTagSize, '\0');
    require(crypt(/*sealing=*/true, key_of(secret, sender), counter, text, tag), "AES-256-GCM must seal");

    std::string datagram(1, kFormat);
    datagram += sender;
    append_number(datagram, counter);
    return datagram + text + tag;
}

std::optional<Opened> open(std::string_view secret, std::string_view datagram) {
    if (datagram.size() < kHeadSize + kTagSize || datagram.size() > kDatagramMax || datagram[0] != kFormat)
        return {};

    Opened out{.sender = std::string(datagram.substr(1, kIdSize)),
               .counter = read_number(datagram.substr(1 + kIdSize, kNumberSize)),
               .content = std::string(datagram.substr(kHeadSize, datagram.size() - kHeadSize - kTagSize))};
    std::string tag(datagram.substr(datagram.size() - kTagSize));
    if (!crypt(/*sealing=*/false, key_of(secret, out.sender), out.counter, out.content, tag)) return {};
    return out;
}

}  // namespace outrider::mesh
