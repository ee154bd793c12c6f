// Narrows the routes of a listener to the candidates that a request's host, path and headers could match.
// So neither a request nor the search for a shadowing route costs more with more routes. A route is known by
// its index in the listener's list.
//
// The index is a trie: first the labels of a host from the right, then the segments of a path. A node is
// stored under the hash of the labels and segments that lead to it. A hash collision only adds candidates,
// which the caller rejects. All placeholders such as {id} (base/path_pattern.h) below one node share a child,
// so a segment leads to at most two children. If many routes end at one node, the later ones go two levels
// further down, under the name and the value of one of their headers.
//
// Invariants:
//   * Every route whose host, path and headers match is a candidate, even if the letter case or a trailing
//   slash
//     differs. The caller decides whether a candidate matches.
//   * A search stops where the tree ends, however many labels and segments a request has.
#pragma once

#include <cstdint>
#include <limits>
#include <span>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "config/settings/route.h"

namespace outrider::config {

class RouteIndex {
  public:
    static constexpr std::uint32_t kNone = std::numeric_limits<std::uint32_t>::max();

    // Adds a route. `host` may begin with "*.", and `path` is a whole path or a prefix. An empty text matches
    // everything. A route may be added under several paths, but the routes must be added in ascending order.
    void add(std::uint32_t route, std::string_view host, std::string_view path,
             std::span<const HeaderMatch> headers = {});

    // Returns the lowest candidate for which matches(route) is true, or kNone. `matches` is called for every
    // candidate below the result, and perhaps for higher ones. `host` has no port and no final dot.
    // for_each_header(visit) must call visit(name, value) for each header of the request.
    template <typename ForEachHeader, typename Matches>
    std::uint32_t first(std::string_view host, std::string_view path, const ForEachHeader& for_each_header,
                        const Matches& matches) const {
        std::uint32_t found = kNone;
        for (Key host_key = kRoot;; host_key = take_label(host_key, host)) {
            const auto node = nodes_.find(host_key);
            if (node == nodes_.end()) break;
            search_path(node, path, for_each_header, matches, found);
            if (host.empty() || !has_hosts_) break;
        }
        return found;
    }

  private:
    using Key = std::uint64_t;
    static constexpr Key kRoot = 0xcbf29ce484222325;  // FNV-1a's offset basis

    struct Node {
        std::vector<std::uint32_t> routes;  // ascending

        // These say whether the node has children for literal segments, and a child for a placeholder.
        bool has_segments = false;
        bool has_id = false;

        bool has_headers = false;
    };
    using Nodes = std::unordered_map<Key, Node>;

    template <typename Matches>
    static void search_routes(const Node& node, const Matches& matches, std::uint32_t& found) {
        for (const std::uint32_t route : node.routes) {
            if (route >= found) break;
            if (matches(route)) found = route;
        }
    }

    // Lowers `found` to the first match at or below `node`, for the remaining path `rest`. The function
    // recurses only at a placeholder.
    template <typename ForEachHeader, typename Matches>
    void search_path(Nodes::const_iterator node, std::string_view rest, const ForEachHeader& for_each_header,
                     const Matches& matches, std::uint32_t& found) const {
        while (node != nodes_.end()) {
            search_routes(node->second, matches, found);
            if (node->second.has_headers) {
                for_each_header([&](std::string_view name, std::string_view value) {
                    if (const Node* const below = below_header(node->first, name, value))
                        search_routes(*below, matches, found);
                });
            }
            if (rest.empty()) return;
            if (node->second.has_id) {
                std::string_view below = rest;
                const Key id = take_id(node->first, below);
                search_path(nodes_.find(id), below, for_each_header, matches, found);
            }
            if (!node->second.has_segments) return;
            node = nodes_.find(take_segment(node->first, rest));
        }
    }

    // These remove the host's last label or the path's first segment, and return the key of that child.
    static Key take_label(Key parent, std::string_view& host);
    static Key take_segment(Key parent, std::string_view& path);
    static Key take_id(Key parent, std::string_view& path);

    // Returns null if no route is stored under this header.
    const Node* below_header(Key parent, std::string_view name, std::string_view value) const;
    Key add_header_node(Key parent, std::span<const HeaderMatch> headers);

    Nodes nodes_;
    bool has_hosts_ = false;
};

}  // namespace outrider::config
