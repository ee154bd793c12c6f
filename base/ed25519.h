// Signs and verifies with Ed25519 (RFC 8032), through OpenSSL. Keys and signatures are text in lower-case
// hexadecimal digits. A key begins with its kind, so a private key is never mistaken for a public one.
#pragma once

#include <string>
#include <string_view>

namespace outrider::ed25519 {

std::string new_private_key();
bool is_private_key(std::string_view text);
bool is_public_key(std::string_view text);

// These two require is_private_key().
std::string public_key_of(std::string_view private_key);
std::string sign(std::string_view private_key, std::string_view message);

// Takes any bytes in each argument.
bool verify(std::string_view public_key, std::string_view message, std::string_view signature);

}  // namespace outrider::ed25519
