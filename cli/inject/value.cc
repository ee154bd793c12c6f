#include "cli/inject/value.h"

#include <algorithm>
#include <limits>

namespace outrider::cli {

bool same_value(const Json& a, const Json& b) {
    if (a.is_array() && b.is_array()) return std::equal(a.begin(), a.end(), b.begin(), b.end(), same_value);
    if (!a.is_object() || !b.is_object()) return a == b;
    if (a.size() != b.size()) return false;

    // Try the same position first. A lookup takes linear time, and most keys have the same position in both
    // maps.
    auto same_position = b.begin();
    for (auto one = a.begin(); one != a.end(); ++one) {
        const auto other = one.key() == same_position.key() ? same_position : b.find(one.key());
        if (other == b.end() || !same_value(*one, *other)) return false;
        ++same_position;
    }
    return true;
}

std::int64_t number_of(const Json& value, std::int64_t otherwise) {
    if (!value.is_number_integer()) return otherwise;
    return std::clamp<std::int64_t>(value.get<std::int64_t>(), 0, std::numeric_limits<std::int32_t>::max());
}

const Json& named(const Json& list, std::string_view name) {
    static const Json null;
    for (const Json& item : items_of(list)) {
        if (text_of(at(item, "name")) == name) return item;
    }
    return null;
}

Json& named_entry(Json& list, std::string_view name) {
    for (Json& item : list) {
        if (text_of(at(item, "name")) == name) return item;
    }
    list.push_back(Json{{"name", name}});
    return list.back();
}

}  // namespace outrider::cli
