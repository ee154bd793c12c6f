#include "base/json/limits.h"

#include <vector>

namespace outrider::json {
namespace {

// Returns the offset of the quote that ends the string which begins at `open`, or the size of the text.
// Protobuf's parser also accepts strings in single quotes.
std::size_t closing_quote(std::string_view text, std::size_t open) {
    for (std::size_t at = text.find(text[open], open + 1); at != std::string_view::npos;
         at = text.find(text[open], at + 1)) {
        const std::size_t backslashes = at - 1 - text.find_last_not_of('\\', at - 1);
        if (backslashes % 2 == 0) return at;
    }
    return text.size();
}

}  // namespace

bool is_within(const Limits& limits, std::string_view text) {
    struct Container {
        bool is_array = false;
        std::size_t size = 0;
    };
    std::vector<Container> open;
    std::size_t values = 0;
    std::size_t elements = 0;
    bool expects_child = false;

    for (std::size_t at = 0; at < text.size(); ++at) {
        const char c = text[at];
        if (static_cast<unsigned char>(c) <= ' ') continue;
        if (c == ']' || c == '}') {
            if (!open.empty()) open.pop_back();
        } else if (expects_child && !open.empty()) {
            Container& parent = open.back();
            ++values;
            ++(parent.is_array ? elements : parent.size);
            if (values > limits.values_max || elements > limits.elements_max ||
                parent.size > limits.members_max)
                return false;
        }

        expects_child = c == ',' || c == '[' || c == '{';
        if (c == '"' || c == '\'') at = closing_quote(text, at);
        if (c == '[' || c == '{') open.push_back({.is_array = c == '['});
        if (open.size() > limits.depth_max) return false;
    }
    return true;
}

}  // namespace outrider::json
