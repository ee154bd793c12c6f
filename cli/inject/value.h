// The value of a manifest, and readers that accept any shape: a part that is absent reads as empty.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include <nlohmann/json.hpp>

namespace outrider::cli {

// Keys keep their order. A new key invalidates all references to the other members of its map.
using Json = nlohmann::ordered_json;

// Compares like ==, but ignores the order of keys.
bool same_value(const Json& a, const Json& b);

// Returns the value at the end of the keys, or null.
const Json& at(const Json& map, const char* key);
template <typename... Keys>
const Json& at(const Json& map, const char* key, const char* next, Keys... rest) {
    return at(at(map, key), next, rest...);
}

// These return "", `otherwise` and an empty list for a value of another type. Numbers are from 0 to 2^31.
std::string text_of(const Json& value);
std::int64_t number_of(const Json& value, std::int64_t otherwise = 0);
const Json& items_of(const Json& value);

// Most lists of Kubernetes identify their items by the key `name`.
const Json& named(const Json& list, std::string_view name);
// Returns the item to change. Appends it first, if the list lacks it.
Json& named_entry(Json& list, std::string_view name);

}  // namespace outrider::cli
