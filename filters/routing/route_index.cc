#include "filters/routing/route_index.h"

namespace outrider::policy {
namespace {

// This is one step of FNV-1a. Setting the bit 0x20 makes both cases of a letter equal.
std::uint64_t with_byte(std::uint64_t hash, char byte, unsigned set_bits = 0) {
    return (hash ^ (static_cast<unsigned char>(byte) | set_bits)) * 0x100000001b3;
}

}  // namespace

RouteIndex::Key RouteIndex::take_label(Key parent, std::string_view& host) {
    Key key = with_byte(parent, '.');
    while (!host.empty()) {
        const char byte = host.back();
        host.remove_suffix(1);
        if (byte == '.') break;
        key = with_byte(key, byte, 0x20);
    }
    return key;
}

RouteIndex::Key RouteIndex::take_segment(Key parent, std::string_view& path) {
    Key key = parent;
    do {
        key = with_byte(key, path.front());
        path.remove_prefix(1);
    } while (!path.empty() && path.front() != '/');
    return key;
}

void RouteIndex::add(std::uint32_t route, std::string_view host, std::string_view path) {
    if (host.starts_with("*.")) host.remove_prefix(2);
    // The prefix "/pay/" matches "/pay/x", whose way leads through "/pay".
    if (path.ends_with('/')) path.remove_suffix(1);
    has_hosts_ |= !host.empty();
    Key key = kRoot;
    for (; !host.empty(); key = take_label(key, host))
        nodes_.try_emplace(key);
    for (; !path.empty(); key = take_segment(key, path))
        nodes_[key].has_segments = true;
    std::vector<std::uint32_t>& routes = nodes_[key].routes;
    if (routes.empty() || routes.back() != route) routes.push_back(route);
}

}  // namespace outrider::policy
