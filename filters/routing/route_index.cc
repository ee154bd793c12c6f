#include "filters/routing/route_index.h"

#include <algorithm>

#include "base/path_pattern.h"

namespace outrider::filters {
namespace {

// This is one step of FNV-1a. Setting the bit 0x20 makes both cases of a letter equal.
std::uint64_t with_byte(std::uint64_t hash, char byte) {
    return (hash ^ (static_cast<unsigned char>(byte) | 0x20U)) * 0x100000001b3;
}

}  // namespace

RouteIndex::Key RouteIndex::take_label(Key parent, std::string_view& host) {
    Key key = with_byte(parent, '.');
    while (!host.empty()) {
        const char byte = host.back();
        host.remove_suffix(1);
        if (byte == '.') break;
        key = with_byte(key, byte);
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

RouteIndex::Key RouteIndex::take_id(Key parent, std::string_view& path) {
    path.remove_prefix(std::min(path.find('/', 1), path.size()));
    return with_byte(parent, '{');
}

void RouteIndex::add(std::uint32_t route, std::string_view host, std::string_view path) {
    if (host.starts_with("*.")) host.remove_prefix(2);
    // The prefix "/pay/" is stored at the node for "/pay", because a search for "/pay/x" visits that node.
    if (path.ends_with('/')) path.remove_suffix(1);
    has_hosts_ |= !host.empty();

    Key key = kRoot;
    for (; !host.empty(); key = take_label(key, host))
        nodes_.try_emplace(key);
    while (!path.empty()) {
        if (is_id_segment(path.substr(0, path.find('/', 1)).substr(1))) {
            nodes_[key].has_id = true;
            key = take_id(key, path);
        } else {
            nodes_[key].has_segments = true;
            key = take_segment(key, path);
        }
    }

    std::vector<std::uint32_t>& routes = nodes_[key].routes;
    if (routes.empty() || routes.back() != route) routes.push_back(route);
}

}  // namespace outrider::filters
