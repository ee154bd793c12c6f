// The value of a manifest, and readers that accept any shape: a part that is absent reads as empty.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include <nlohmann/json.hpp>

#include "base/json/accessors.h"

namespace outrider::cli {

// Keys keep their order. A new key invalidates all references to the other members of its map.
using Json = nlohmann::ordered_json;

// Compares like ==, but ignores the order of keys.
bool same_value(const Json& a, const Json& b);

using json::at;
using json::items_of;
using json::text_of;

// Returns an integer, clamped to Kubernetes' range from 0 to 2^31 - 1. Other types give `otherwise`.
std::int64_t number_of(const Json& value, std::int64_t otherwise = 0);

// Most lists of Kubernetes identify their items by the key `name`.
const Json& named(const Json& list, std::string_view name);
// Returns the item to change. Appends it first, if the list lacks it.
Json& named_entry(Json& list, std::string_view name);

}  // namespace outrider::cli
