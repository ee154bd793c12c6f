// Detects the requests that a browser sends to the quorum for a foreign web page: cross-site request forgery
// (CSRF) and DNS rebinding. Pure.
//
// A browser sends Origin with every POST, and so with every call of the API. After DNS
// rebinding the Origin agrees with the Host, but both have the attacker's name. etcd's clients may use any
// name, so the name counts only in a request with a browser's fields. Sec-Fetch-Mode is none of those: Node's
// fetch sends it.
#pragma once

#include <span>
#include <string_view>

#include "control/page/local_client.h"

namespace outrider::page {

struct RequestOrigin {
    std::string_view authority{};
    std::span<const NamedField> fields{};  // dropped ones too
    // The host is an IP address, localhost or a configured name, or TLS has proved it.
    bool own_name = false;
    bool probe = false;  // /health, /ready or /live
};

bool is_for_foreign_page(const RequestOrigin& visit);

}  // namespace outrider::page
