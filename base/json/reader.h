// Validates and parses untrusted JSON, within bounds on size and depth. Only .cc files of this folder include
// it, because simdjson's header is large.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstring>
#include <optional>
#include <string>
#include <string_view>

#include <simdjson.h>

#include "base/check.h"
#include "base/json/slices.h"

namespace outrider {

namespace dom = simdjson::dom;

class JsonReader {
  public:
    // The parser wants room for a few bytes at least; the caller has checked the size.
    JsonReader(std::size_t bytes_max, std::size_t depth_max)
        : parser_(std::max<std::size_t>(bytes_max, simdjson::SIMDJSON_PADDING)) {
        const auto code = parser_.allocate(std::min<std::size_t>(bytes_max, 4096), depth_max);
        require(code == simdjson::SUCCESS, "cannot allocate the JSON parser");
    }

    // Copies the text into the padded buffer. The view is valid until the next call.
    std::string_view hold(std::string_view text) {
        const std::size_t needed = text.size() + simdjson::SIMDJSON_PADDING;
        if (buffer_.size() < needed) buffer_.resize(needed);
        text.copy(buffer_.data(), text.size());  // may be empty, without data
        std::memset(buffer_.data() + text.size(), ' ', simdjson::SIMDJSON_PADDING);
        return {buffer_.data(), text.size()};
    }
    // Parses a part of the text that hold() returned. The element is valid until the next call.
    std::optional<dom::element> parse(std::string_view held, NonFinite non_finite = NonFinite::kRefused) {
        if (held.substr(0, 3) == "\xef\xbb\xbf") {
            error_ = "it begins with a byte order mark";
            return std::nullopt;
        }
        dom::element element;
        simdjson::error_code code = parser_.parse(held.data(), held.size(), false).get(element);
        // The codes for values beyond simdjson's limits differ between its versions, so every error counts.
        if (code != simdjson::SUCCESS) code = parser_.parse(with_plain_values(held, non_finite)).get(element);
        if (code == simdjson::SUCCESS) return element;
        error_ = sentence(code);
        return std::nullopt;
    }
    const std::string& error() const { return error_; }

  private:
    static std::string sentence(simdjson::error_code code) {
        switch (code) {
            case simdjson::EMPTY:
                return "it is empty";
            case simdjson::CAPACITY:
                return "it is too large";
            case simdjson::DEPTH_ERROR:
                return "it is nested too deeply";
            case simdjson::UTF8_ERROR:
                return "it is not UTF-8";
            case simdjson::NUMBER_ERROR:
                return "a number in it is malformed";
            case simdjson::MEMALLOC:
                return "there was no memory to check it";
            default:
                return "it is not one JSON value";
        }
    }

    dom::parser parser_;
    std::string buffer_;
    std::string error_;
};

// A named member of an object, as DOM and as text. `count` is the number of occurrences of the name.
struct JsonMember {
    dom::element element;
    std::string_view text;
    std::size_t count = 0;
};

template <std::size_t N>
std::array<JsonMember, N> find_members(dom::object object, std::string_view text,
                                       const std::array<std::string_view, N>& names) {
    std::array<JsonMember, N> found;
    JsonSlices slices(text);
    for (const dom::key_value_pair pair : object) {
        const std::string_view value = slices.next();
        for (std::size_t i = 0; i < N; ++i) {
            if (pair.key != names[i]) continue;
            found[i].element = pair.value;
            found[i].text = value;
            ++found[i].count;
        }
    }
    return found;
}

// Returns an object's member by its name, or an array's element by its decimal index.
JsonMember child_of(const JsonMember& parent, std::string_view token);
// Follows a valid JSON pointer (RFC 6901). It stops at a name that is absent or repeated, as `count` shows.
JsonMember member_at(JsonMember node, std::string_view pointer);

// Removes the white space outside strings. Every string of the text must be closed.
std::string minified(std::string_view text);

}  // namespace outrider
