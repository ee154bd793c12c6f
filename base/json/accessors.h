// Accessors for a parsed JSON document from an external source, which may have any shape. No function throws:
// a part that is absent, or has another type, reads as empty. `Json` is nlohmann::json or
// nlohmann::ordered_json.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

namespace outrider::json {

// Follows the keys through nested objects. Returns the value of the last key, or JSON's null if a
// key is absent.
template <typename Json, typename... Keys>
const Json& at(const Json& object, const char* key, Keys... inner_keys) {
    static const Json null;
    const auto found = object.find(key);
    if (found == object.end()) return null;
    if constexpr (sizeof...(inner_keys) == 0) {
        return *found;
    } else {
        return at(*found, inner_keys...);
    }
}

// Returns the element at `index`, or JSON's null if `array` is too short or is no array.
template <typename Json>
const Json& element(const Json& array, std::size_t index) {
    static const Json null;
    return array.is_array() && index < array.size() ? array[index] : null;
}

// Returns `value` if it is an array, and an empty array otherwise.
template <typename Json>
const Json& items_of(const Json& value) {
    static const Json empty = Json::array();
    return value.is_array() ? value : empty;
}

// Returns an empty string unless `value` is a string.
template <typename Json>
std::string text_of(const Json& value) {
    return value.is_string() ? value.template get<std::string>() : std::string();
}

// Returns nullopt unless `value` is a boolean.
template <typename Json>
std::optional<bool> flag_of(const Json& value) {
    if (!value.is_boolean()) return std::nullopt;
    return value.template get<bool>();
}

// Returns nullopt unless `value` is a non-negative integer.
template <typename Json>
std::optional<std::uint64_t> unsigned_of(const Json& value) {
    if (!value.is_number_unsigned()) return std::nullopt;
    return value.template get<std::uint64_t>();
}

}  // namespace outrider::json
