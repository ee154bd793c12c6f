// Defines how quorum nodes verify each other's certificates.
//
// Every service has a certificate of the same `ca`. So a peer must also show this node's SPIFFE id, or a DNS
// name of a member. An IP address proves nothing, because it passes from pod to pod.
#pragma once

#include <algorithm>
#include <map>
#include <memory>
#include <string>

#include "base/tls/session.h"
#include "config/settings/settings.h"
#include "config/text/syntax.h"

namespace outrider::node {

struct PeerTls {
    tls::Mode mode = tls::Mode::kOff;  // control.tls
    std::shared_ptr<const tls::Identity> identity{};
    std::map<std::string, config::HostPort> peers{};  // control.peers

    // While a quorum moves to TLS, a node tries TLS first and plain text next.
    bool falls_back() const { return mode == tls::Mode::kOptional; }
    tls::Options to_accept() const {
        return {mode == tls::Mode::kPublic ? tls::Mode::kMutual : mode, identity, tls::Offer::kNone};
    }
    tls::Options to_dial(const config::HostPort& peer) const {
        return {mode == tls::Mode::kOff ? mode : tls::Mode::kMutual, identity, tls::Offer::kNone,
                dns_name(peer), true};
    }
    // A peer with an IP address goes by its name in control.peers. Empty if it is not listed there.
    std::string dns_name(const config::HostPort& peer) const {
        if (!config::is_ip_literal(peer.host)) return peer.host;
        const auto it =
            std::find_if(peers.begin(), peers.end(), [&](const auto& one) { return one.second == peer; });
        return it != peers.end() ? it->first : std::string();
    }
};

}  // namespace outrider::node
