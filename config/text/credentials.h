// Tells which header fields carry credentials.
#pragma once

#include <string_view>

#include "config/text/values.h"

namespace outrider::config {

// Matches Authorization, Cookie, and names that contain "token", "secret", "password", "signature", "session"
// and the like. It also matches a part between punctuation that ends in "auth" or "key", or is "cert". So
// X-Auth, Private-Key, X-AccessKey and Client-Cert match, but X-Keyboard does not.
bool carries_credentials(std::string_view name);

// Matches credentials, and the fields in which a gateway names the caller (X-Forwarded-User, Remote-User,
// X-Auth-Request-Email, X-Consumer-Id).
bool identifies_caller(std::string_view name);
// Matches fields that differ between the requests of one caller: signatures, CSRF tokens, nonces.
bool varies_per_request(std::string_view name);

// True for an entry of `scope` that can name one person. Many people share an address, a browser's name, or
// the cookie consent=yes, which is also a credential.
bool can_name_person(const Selector& entry);
// True if the entry's name says that a group shares its value, as with X-Tenant or X-Org-Id.
bool names_group(const Selector& entry);
// True if the entry's name says that its value belongs to one person, as with Authorization or X-User.
bool is_personal(const Selector& entry);

}  // namespace outrider::config
