// Tells which header fields carry credentials.
#pragma once

#include <string>
#include <string_view>

namespace outrider::config {

// Authorization, Cookie, names with "token", "secret", "password", "signature", "session" and the like in them, and those of
// which a part (between punctuation) is or ends in "auth" or "key", or is "cert": X-Auth, Private-Key, X-AccessKey, Client-Cert, but
// not X-Keyboard.
bool carries_credentials(std::string_view name);

// These tell one caller from another: credentials, and a caller's name as a gateway in front writes it (X-Forwarded-User, Remote-User,
// X-Auth-Request-Email, X-Consumer-Id).
bool tells_callers_apart(std::string_view name);
// These differ from request to request of one caller: signatures, CSRF tokens, nonces.
bool changes_each_time(std::string_view name);

}  // namespace outrider::config
