#include "base/tls/ticket_keys.h"

#include <algorithm>
#include <cstdlib>

#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/rand.h>

#include "base/check.h"

namespace outrider::tls {
namespace {

// A key from the future ages too, so that a clock that is set back cannot keep it in use.
std::chrono::microseconds age_of(const TicketKey& key, WallTime now) {
    return std::chrono::microseconds(std::abs(now.unix_micros - key.made.unix_micros));
}

void fill_at_random(std::span<unsigned char> bytes) {
    require(RAND_priv_bytes(bytes.data(), static_cast<int>(bytes.size())) == 1,
            "OpenSSL must have random bytes");
}

constexpr std::size_t kTicketIvSize = 16;

// The cipher is fetched once. Otherwise OpenSSL 3 would look it up by name for each ticket.
const EVP_CIPHER* ticket_cipher() {
    static const EVP_CIPHER* const cipher = EVP_CIPHER_fetch(nullptr, "AES-256-CBC", nullptr);
    return cipher;
}

void begin_ticket_mac(EVP_MAC_CTX* hmac, std::span<const unsigned char> key) {
    char digest[] = "SHA256";
    const OSSL_PARAM settings[] = {
        OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, digest, 0),
        OSSL_PARAM_construct_octet_string(OSSL_MAC_PARAM_KEY, const_cast<unsigned char*>(key.data()),
                                          key.size()),
        OSSL_PARAM_construct_end()};
    require(EVP_MAC_CTX_set_params(hmac, settings) == 1, "OpenSSL must have HMAC-SHA256");
}

}  // namespace

void TicketKey::begin_ticket(std::span<unsigned char, kNameSize> key_name, unsigned char* iv,
                             EVP_CIPHER_CTX* encryption, EVP_MAC_CTX* hmac) const {
    std::ranges::copy(name, key_name.begin());
    fill_at_random({iv, kTicketIvSize});
    require(EVP_EncryptInit_ex2(encryption, ticket_cipher(), cipher.data(), iv, nullptr) == 1,
            "OpenSSL must have AES-256");
    begin_ticket_mac(hmac, mac);
}

void TicketKey::open_ticket(const unsigned char* iv, EVP_CIPHER_CTX* decryption, EVP_MAC_CTX* hmac) const {
    require(EVP_DecryptInit_ex2(decryption, ticket_cipher(), cipher.data(), iv, nullptr) == 1,
            "OpenSSL must have AES-256");
    begin_ticket_mac(hmac, mac);
}

TicketKey::~TicketKey() {
    OPENSSL_cleanse(cipher.data(), cipher.size());
    OPENSSL_cleanse(mac.data(), mac.size());
}

TicketKey TicketKeys::current(WallTime now) {
    const std::lock_guard lock(mutex_);
    rotate(now);
    return *current_;
}

std::optional<TicketKey> TicketKeys::find(std::span<const unsigned char, TicketKey::kNameSize> name,
                                          WallTime now) {
    const std::lock_guard lock(mutex_);
    rotate(now);
    if (std::ranges::equal(current_->name, name)) return current_;
    if (previous_ && std::ranges::equal(previous_->name, name)) return previous_;
    return std::nullopt;
}

void TicketKeys::rotate(WallTime now) {
    if (!current_ || age_of(*current_, now) >= kTicketLifetime) {
        previous_ = current_;
        TicketKey& key = current_.emplace();
        fill_at_random(key.name);
        fill_at_random(key.cipher);
        fill_at_random(key.mac);
        key.made = now;
    }
    if (previous_ && age_of(*previous_, now) >= 2 * kTicketLifetime) previous_.reset();
}

}  // namespace outrider::tls
