#include "config/rules/route_index.h"

#include <algorithm>

#include "base/path_pattern.h"

namespace outrider::config {
namespace {

// This is one step of FNV-1a. Setting the bit 0x20 makes both cases of a letter equal.
std::uint64_t with_byte(std::uint64_t hash, char byte) {
    return (hash ^ (static_cast<unsigned char>(byte) | 0x20U)) * 0x100000001b3;
}

std::uint64_t with_header_part(std::uint64_t hash, std::string_view text) {
    hash = with_byte(hash, ':');
    for (const char byte : text)
        hash = with_byte(hash, byte);
    return hash;
}

// Trying this many routes costs less than looking up each header of a request.
constexpr std::size_t kUnindexedRoutesMax = 8;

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

const RouteIndex::Node* RouteIndex::below_header(Key parent, std::string_view name,
                                                 std::string_view value) const {
    const Key named = with_header_part(parent, name);
    if (!nodes_.contains(named)) return nullptr;
    const auto node = nodes_.find(with_header_part(named, value));
    return node != nodes_.end() ? &node->second : nullptr;
}

// Chooses the header that the fewest routes are stored under, because many may share one such as a region.
RouteIndex::Key RouteIndex::add_header_node(Key parent, std::span<const HeaderMatch> headers) {
    const HeaderMatch& rarest = *std::ranges::min_element(headers, {}, [&](const HeaderMatch& header) {
        const Node* const node = below_header(parent, header.name, header.value);
        return node != nullptr ? node->routes.size() : 0;
    });
    nodes_[parent].has_headers = true;
    const Key named = with_header_part(parent, rarest.name);
    nodes_.try_emplace(named);
    return with_header_part(named, rarest.value);
}

void RouteIndex::add(std::uint32_t route, std::string_view host, std::string_view path,
                     std::span<const HeaderMatch> headers) {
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

    if (!headers.empty() && nodes_[key].routes.size() >= kUnindexedRoutesMax)
        key = add_header_node(key, headers);
    std::vector<std::uint32_t>& routes = nodes_[key].routes;
    if (routes.empty() || routes.back() != route) routes.push_back(route);
}

}  // namespace outrider::config
