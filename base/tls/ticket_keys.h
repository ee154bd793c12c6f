// Holds the keys that encrypt and authenticate session tickets (RFC 5077 section 4, RFC 8446 section 4.6.1).
// Any thread may use one TicketKeys. The caller supplies the time.
//
// A key issues tickets for kTicketLifetime, and accepts them for as long again. The first handshake after
// that erases it. The keys are random and exist only in memory.
#pragma once

#include <array>
#include <chrono>
#include <mutex>
#include <optional>
#include <span>

#include "base/time.h"

struct evp_cipher_ctx_st;
struct evp_mac_ctx_st;

namespace outrider::tls {

inline constexpr std::chrono::seconds kTicketLifetime = std::chrono::hours(1);

struct TicketKey {
    static constexpr std::size_t kNameSize = 16;

    std::array<unsigned char, kNameSize> name{};  // sent in plain text
    std::array<unsigned char, 32> cipher{};
    std::array<unsigned char, 32> mac{};
    WallTime made{};

    // Writes a new ticket's key name and initialization vector, and sets up its encryption and its MAC.
    void begin_ticket(std::span<unsigned char, kNameSize> key_name, unsigned char* iv,
                      evp_cipher_ctx_st* encryption, evp_mac_ctx_st* hmac) const;

    // Sets up the check and the decryption of a ticket that names this key.
    void open_ticket(const unsigned char* iv, evp_cipher_ctx_st* decryption, evp_mac_ctx_st* hmac) const;

    ~TicketKey();
    TicketKey() = default;
    TicketKey(const TicketKey&) = default;
    TicketKey& operator=(const TicketKey&) = default;
};

class TicketKeys {
  public:
    // Returns the key for a new ticket.
    TicketKey current(WallTime now);

    // Returns the key that a ticket names, unless that key is unknown or too old.
    std::optional<TicketKey> find(std::span<const unsigned char, TicketKey::kNameSize> name, WallTime now);

  private:
    void rotate(WallTime now);

    std::mutex mutex_;
    std::optional<TicketKey> current_;
    std::optional<TicketKey> previous_;
};

}  // namespace outrider::tls
