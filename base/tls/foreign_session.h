// Looks into a TLS session that a library, such as libpq, runs on its own socket.
#pragma once

namespace outrider::tls {

// True if the session has decrypted bytes that the library has not read. No poll of the socket reports them.
// `session` is OpenSSL's object, or null.
bool has_unread_plaintext(const void* session);

}  // namespace outrider::tls
