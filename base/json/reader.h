// Validates and parses untrusted JSON with simdjson, within bounds on size and depth. simdjson's header is
// slow to compile, so include this file only where a body is parsed.
#pragma once

#include <array>
#include <cstddef>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include <simdjson.h>

#include "base/check.h"
#include "base/json/slices.h"

namespace outrider {

namespace dom = simdjson::dom;

// To parse a text, copy it with hold(), and pass the copy to parse(). The caller limits the text's size.
//
// A reader needs up to 15 times the size of its text, which no memory budget counts, so it must not outlive
// the current event. Each thread passes one set of small buffers on from reader to reader.
class JsonReader {
  public:
    // The buffers for a larger text are freed with their reader.
    static constexpr std::size_t kKeptTextMax = 128 * 1024;

    // `depth_max` limits the nesting of a text.
    explicit JsonReader(std::size_t depth_max);
    ~JsonReader();
    JsonReader(const JsonReader&) = delete;
    JsonReader& operator=(const JsonReader&) = delete;

    // Copies `text` into a buffer with the padding that simdjson needs. Returns the copy, which is valid
    // until the next hold().
    std::string_view hold(std::string_view text);

    // Parses all or part of the text that hold() returned. Returns nullopt if that text is not one JSON
    // value. The element is valid until the next parse().
    //
    // If the text exceeds simdjson's limits, the element has the values of with_plain_values() (slices.h).
    std::optional<dom::element> parse(std::string_view held, NonFinite non_finite = NonFinite::kRefused);

    // Says why parse() last failed, in a clause such as "it is empty".
    const std::string& error() const { return error_; }
    static constexpr const char* kTooDeep = "it is nested too deeply";

  private:
    struct Buffers;
    static std::unique_ptr<Buffers>& spare();

    std::unique_ptr<Buffers> buffers_;
    std::string error_;
};

// Holds a value that was looked up, both parsed and as raw text. `count` says how often its name occurs in
// the object. If `count` is 0, the value is absent, and `element` must not be used.
struct JsonMember {
    dom::element element;
    std::string_view text;
    std::size_t count = 0;
};

// Looks up all `names` in one pass, and returns the members in the order of `names`. `text` is the trimmed
// raw text of `object`. For a repeated name, the result has the last value.
template <std::size_t N>
std::array<JsonMember, N> find_members(dom::object object, std::string_view text,
                                       const std::array<std::string_view, N>& names) {
    std::array<JsonMember, N> found;
    JsonSlices slices(text);
    // Slicing reads every byte, so the members after the last match are not sliced.
    std::size_t unsliced = 0;
    std::string_view value;
    for (const dom::key_value_pair pair : object) {
        ++unsliced;
        for (std::size_t i = 0; i < N; ++i) {
            if (pair.key != names[i]) continue;
            for (; unsliced != 0; --unsliced)
                value = slices.next();
            found[i].element = pair.value;
            found[i].text = value;
            ++found[i].count;
        }
    }
    return found;
}

// Returns an object's member by its name, or an array's element by its decimal index.
JsonMember child_of(const JsonMember& parent, std::string_view token);

// Follows a valid JSON pointer (RFC 6901) from `node`, whose `count` must be 1. The result's `count` is 0 if
// a name on the way is absent, and above 1 if a name is repeated.
JsonMember member_at(JsonMember node, std::string_view pointer);

// Removes the whitespace outside strings. Every string of the text must be closed.
std::string minified(std::string_view text);

}  // namespace outrider
