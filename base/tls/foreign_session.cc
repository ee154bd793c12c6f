#include "base/tls/foreign_session.h"

#include <openssl/ssl.h>

namespace outrider::tls {

bool has_unread_plaintext(const void* session) {
    return session != nullptr && SSL_pending(static_cast<const SSL*>(session)) > 0;
}

}  // namespace outrider::tls
