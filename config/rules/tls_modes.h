// Derives TLS modes that no single key states.
#pragma once

#include "config/settings/settings.h"

namespace outrider::config {

// Returns the mode of the route's listener.
inline tls::Mode listener_tls(const Settings& settings, const RouteSettings& route) {
    for (const ListenerSettings& listener : settings.listeners) {
        if (listener.name == route.listener) return listener.tls;
    }
    return tls::Mode::kOff;
}

// Returns how this sidecar speaks TLS to another member's listener.
inline tls::Mode member_tls(const Settings& settings) {
    return settings.tls && !settings.tls->ca.empty() ? tls::Mode::kMutual : tls::Mode::kPublic;
}

}  // namespace outrider::config
