// Implements the format json-field, whose items and results are arrays inside larger objects.
//
// This code is pure: it reads no clock and touches no socket.
#include <algorithm>
#include <charconv>

#include <xxhash.h>

#include "base/json/reader.h"
#include "filters/batch/batch_format.h"

namespace outrider::filters {
namespace {

std::size_t offset_in(std::string_view whole, std::string_view piece) {
    return static_cast<std::size_t>(piece.data() - whole.data());
}

// Returns the text before and after a piece of `whole`.
std::pair<std::string_view, std::string_view> around(std::string_view whole, std::string_view piece) {
    const std::size_t begin = offset_in(whole, piece);
    return {whole.substr(0, begin), whole.substr(begin + piece.size())};
}

bool encloses(std::string_view outer, std::string_view inner) {
    return outer.data() <= inner.data() && inner.data() < outer.data() + outer.size();
}

std::string_view without_brackets(std::string_view array) {
    return array.substr(1, array.size() - 2);
}

// Returns a normalized string that is the same for bodies that differ only in their items, in whitespace, or
// in the order of their top-level members.
std::string rest_of(dom::object root, std::string_view text, std::string_view items) {
    std::vector<std::pair<std::string_view, std::string>> members;
    JsonSlices slices(text, items);
    for (const dom::key_value_pair pair : root) {
        const std::string_view value = slices.next();
        std::string member(slices.name());
        if (encloses(value, items)) {
            const auto [before, after] = around(value, items);
            member.append(before).append("[]").append(after);
        } else {
            member.append(value);
        }
        members.emplace_back(pair.key, std::move(member));
    }

    // Duplicate names keep their order, because a server may use either the first or the last.
    std::stable_sort(members.begin(), members.end(),
                     [](const auto& a, const auto& b) { return a.first < b.first; });
    std::string rest;
    for (const auto& member : members)
        rest.append(member.second).push_back(',');
    return minified(rest);
}

// Returns the text of the response before the first result, and the text after the last result. Both texts
// omit the `usage` member. The second text also omits the closing brace, so that the caller can append each
// client's own `usage`.
std::pair<std::string, std::string> frame_of(dom::object root, std::string_view text,
                                             std::string_view results) {
    std::string frame = "{";
    std::size_t cut = 0;
    JsonSlices slices(text, results);
    for (const dom::key_value_pair pair : root) {
        const std::string_view value = slices.next();
        const bool has_results = encloses(value, results);
        if (pair.key == "usage" && !has_results) continue;
        frame.append(frame.size() == 1 ? "" : ",").append(slices.name()).push_back(':');
        if (!has_results) {
            frame.append(value);
            continue;
        }
        const auto [before, after] = around(value, without_brackets(results));
        cut = frame.append(before).size();
        frame.append(after);
    }
    return {frame.substr(0, cut), frame.substr(cut)};
}

// Returns true if `value` is or contains an array of `size` elements that lies neither inside nor around
// `results`. The recursion is bounded, because JsonReader limits the nesting depth.
bool has_other_array(dom::element value, std::string_view text, std::string_view results, std::size_t size) {
    if (text.data() == results.data()) return false;
    if (dom::array array; value.get(array) == simdjson::SUCCESS) {
        if (array.size() == size && !encloses(text, results)) return true;
        JsonSlices slices(text);
        for (const dom::element child : array) {
            if (has_other_array(child, slices.next(), results, size)) return true;
        }
    } else if (dom::object object; value.get(object) == simdjson::SUCCESS) {
        JsonSlices slices(text, results);
        for (const dom::key_value_pair pair : object) {
            if (has_other_array(pair.value, slices.next(), results, size)) return true;
        }
    }
    return false;
}

// Compares the values that all clients of a call would get with those of earlier responses. A value has one
// hash for its place in the response. A string or an array has a second one that also covers its content.
class CopiedValues {
  public:
    // Leaves room for both hashes of each value.
    static constexpr std::size_t kMax = CommonHashes::kMax / 2;

    CopiedValues(std::string_view results, std::span<const BatchItem* const> items, CommonHashes& earlier)
        : results_(results), items_(items), earlier_(earlier) {}

    // Records the response. Returns false if one of its values may be about an item.
    bool record(dom::element root, std::string_view text) {
        root_ = text;
        add(root, text, /*place=*/0, /*in_usage=*/false);
        earlier_.record(std::move(hashes_));
        return usual_;
    }

  private:
    static std::uint64_t extend(std::uint64_t hash, std::string_view text) {
        return XXH3_64bits_withSeed(text.data(), text.size(), hash);
    }

    // The recursion is bounded, because JsonReader limits the nesting depth.
    void add(dom::element value, std::string_view text, std::uint64_t place, bool in_usage) {
        if (text.data() == results_.data() || value.is_null()) return;
        if (dom::object object; value.get(object) == simdjson::SUCCESS) {
            JsonSlices slices(text, results_);
            for (const dom::key_value_pair pair : object) {
                const std::string_view child = slices.next();
                const bool is_usage =
                    text.data() == root_.data() && pair.key == "usage" && !encloses(child, results_);
                add(pair.value, child, extend(place, pair.key), in_usage || is_usage);
            }
        } else if (std::string_view string; value.get(string) == simdjson::SUCCESS) {
            if (string.empty()) return;
            add_place(place);
            if (!add_content(place, text) && usual_)
                usual_ = string.find_first_of(" \t\r\n") == std::string_view::npos && !is_in_items(text);
        } else if (!in_usage) {
            // usage_share() divides the numbers in `usage`, and empties its arrays.
            add_array_or_scalar(value, text, place);
        }
    }

    void add_array_or_scalar(dom::element value, std::string_view text, std::uint64_t place) {
        dom::array array;
        if (value.get(array) != simdjson::SUCCESS) {
            add_place(place);
        } else if (encloses(text, results_)) {
            JsonSlices slices(text);
            for (const dom::element child : array) {
                place = extend(place, ",");
                add(child, slices.next(), place, /*in_usage=*/false);
            }
        } else if (array.size() != 0) {
            add_place(place);
            if (!add_content(place, text)) usual_ = false;
        }
    }

    void add_place(std::uint64_t place) {
        hashes_.push_back(place);
        ++count_;
        if (count_ > kMax || !earlier_.allows(place)) usual_ = false;
    }

    // Returns false if an earlier response had other content in this place.
    bool add_content(std::uint64_t place, std::string_view text) {
        hashes_.push_back(extend(place, text));
        return earlier_.allows(hashes_.back());
    }

    // `string` includes its quotes.
    bool is_in_items(std::string_view string) const {
        return std::ranges::any_of(items_, [&](const BatchItem* item) {
            return item->piece().find(string) != std::string_view::npos;
        });
    }

    const std::string_view results_;
    const std::span<const BatchItem* const> items_;
    CommonHashes& earlier_;
    std::string_view root_;
    std::vector<std::uint64_t> hashes_;
    std::size_t count_ = 0;
    bool usual_ = true;
};

// Locates one client's items among the `total` bytes of all items of the call.
struct ItemBytes {
    std::uint64_t begin = 0;
    std::uint64_t end = 0;
    std::uint64_t total = 0;
};

// Returns one client's share of a value in `usage`. An array is emptied, because it may list
// other clients' items.
std::string usage_share(dom::element value, std::string_view text, const ItemBytes& bytes) {
    if (std::uint64_t count = 0; value.get(count) == simdjson::SUCCESS) {
        // Adjacent clients round their shared boundary in the same way, so the shares add up exactly.
        const auto up_to = [&](std::uint64_t border) {
            return count / bytes.total * border +
                   (count % bytes.total * border + bytes.total / 2) / bytes.total;
        };
        return std::to_string(up_to(bytes.end) - up_to(bytes.begin));
    }
    if (double amount = 0; value.is_double() && value.get(amount) == simdjson::SUCCESS) {
        amount *= static_cast<double>(bytes.end - bytes.begin) / static_cast<double>(bytes.total);
        std::array<char, 32> digits{};
        return {digits.data(), std::to_chars(digits.data(), digits.data() + digits.size(), amount).ptr};
    }

    dom::object object;
    if (value.get(object) != simdjson::SUCCESS) return std::string(value.is_array() ? "[]" : text);
    std::string out = "{";
    JsonSlices slices(text);
    for (const dom::key_value_pair pair : object) {
        const std::string share = usage_share(pair.value, slices.next(), bytes);
        out.append(out.size() == 1 ? "" : ",").append(slices.name()).append(":").append(share);
    }
    return out + '}';
}

struct FieldResult {
    std::string_view text{};

    // Points at the value of the `renumber` property inside `text`. Empty without that setting.
    std::string_view position{};
};

// Returns the results in the order of their items.
Result<std::vector<FieldResult>> read_results(dom::array array, std::string_view text, std::size_t items,
                                              std::string_view renumber) {
    std::vector<FieldResult> results(items);
    JsonSlices slices(text);
    std::size_t count = 0;
    for (const dom::element element : array) {
        FieldResult result{.text = slices.next()};
        std::uint64_t index = count;
        ++count;
        if (count > items) continue;
        if (!renumber.empty()) {
            const JsonMember position =
                child_of({.element = element, .text = result.text, .count = 1}, renumber);
            if (position.count != 1 || position.element.get(index) != simdjson::SUCCESS || index >= items ||
                !results[index].text.empty())
                return Error{"the results in the batch response are not uniquely numbered from 0"};
            result.position = position.text;
        }
        results[index] = result;
    }
    if (count == items) return results;
    return Error{"the batch response has " + std::to_string(count) + " results for " + std::to_string(items) +
                 " items"};
}

// Joins one client's results with commas, and numbers them from 0.
std::string join_results(std::span<const FieldResult> results) {
    std::string out;
    for (std::size_t i = 0; i < results.size(); ++i) {
        if (i != 0) out.push_back(',');
        if (results[i].position.empty()) {
            out.append(results[i].text);
        } else {
            const auto [before, after] = around(results[i].text, results[i].position);
            out.append(before).append(std::to_string(i)).append(after);
        }
    }
    return out;
}

BatchSplitter::Parts split_bare_array(std::span<const FieldResult> results,
                                      std::span<const BatchItem* const> items) {
    BatchSplitter::Parts parts;
    for (const BatchItem* item : items) {
        const std::string_view own = parts.texts.emplace_back(join_results(results.first(item->count)));
        parts.parts.emplace_back().body = {"[", own, "]"};
        results = results.subspan(item->count);
    }
    return parts;
}

}  // namespace

BatchAdmission::Decision BatchAdmission::decide_field(std::string_view body) {
    Decision decision{.fit = BatchFit::kBypass};
    if (body.size() > limits_.member_bytes_max.value) return decision;
    JsonReader json(limits_.depth_max);
    const std::string_view held = json.hold(body);
    const std::string_view text = trim_json(held);
    const auto root = text.empty() ? std::nullopt : json.parse(text);
    dom::object object;
    if (!root || root->get(object) != simdjson::SUCCESS) return decision;

    const JsonMember items = member_at({.element = *root, .text = text, .count = 1}, shape_.items);
    if (items.count == 1 && items.element.is_string()) {
        const auto [before, after] = around(held, items.text);
        return {.fit = BatchFit::kMember,
                .item = {.text = std::string(before).append("[").append(items.text).append("]").append(after),
                         .begin = before.size() + 1,
                         .size = items.text.size()},
                .rest = rest_of(object, text, items.text),
                .single_text = true};
    }

    dom::array array;
    if (items.count != 1 || items.element.get(array) != simdjson::SUCCESS || array.size() == 0)
        return decision;
    // `renumber` is meant for embedding APIs, which read an array of numbers as a single item (the tokens of
    // one text). Merging two such arrays would join the texts, so send this request alone.
    for (const dom::element element : array)
        if (!shape_.renumber.empty() && element.is_number()) return decision;

    const std::string_view elements = without_brackets(items.text);
    return {.fit = BatchFit::kMember,
            .item = {.text = std::string(body),
                     .begin = offset_in(held, elements),
                     .size = elements.size(),
                     .count = array.size()},
            .rest = rest_of(object, text, items.text)};
}

Result<BatchSplitter::Parts> BatchSplitter::split_field(JsonReader& json, std::string_view held,
                                                        std::span<const BatchItem* const> items,
                                                        CommonHashes& members) {
    const auto root = json.parse(held, NonFinite::kAccepted);
    if (!root) return Error{"the batch response cannot be read: " + json.error()};
    const JsonMember found = member_at({.element = *root, .text = held, .count = 1}, shape_.results);
    const bool is_bare = shape_.results.empty();
    dom::object object;
    dom::array array;
    if ((!is_bare && root->get(object) != simdjson::SUCCESS) || found.count != 1 ||
        found.element.get(array) != simdjson::SUCCESS)
        return Error{is_bare ? "the batch response is not an array"
                             : "the batch response is not an object with one array at " + shape_.results};

    std::size_t count = 0;
    ItemBytes bytes;
    for (const BatchItem* item : items) {
        count += item->count;
        bytes.total += item->size;
    }
    surplus_ = static_cast<std::ptrdiff_t>(array.size()) - static_cast<std::ptrdiff_t>(count);
    const auto results = read_results(array, found.text, count, shape_.renumber);
    if (!results) return results.error();
    if (is_bare) return split_bare_array(*results, items);
    // If the response has a second array with one element per item, that array probably holds results too. It
    // would not be split, so every client would get the whole array. Look for such an array only if the call
    // has a single request. Calls with several requests vary in size, so an unrelated array of fixed size
    // would eventually match the number of items by chance.
    if (items.size() == 1 && has_other_array(*root, held, found.text, count))
        return Error{"the batch response has a second array with one element for each item"};

    if (!CopiedValues(found.text, items, members).record(*root, held))
        return Error{"the batch response has data beside its results that may be about one client's items"};

    auto [before, after] = frame_of(object, held, found.text);
    Parts parts;
    const std::string_view head = parts.texts.emplace_back(std::move(before));
    const std::string_view tail = parts.texts.emplace_back(std::move(after));
    const auto [usage] = find_members<1>(object, held, {"usage"});

    std::span<const FieldResult> remaining(*results);
    for (const BatchItem* item : items) {
        const std::string_view own = parts.texts.emplace_back(join_results(remaining.first(item->count)));
        Part& part = parts.parts.emplace_back();
        part.body = {head, own, tail, "}"};
        remaining = remaining.subspan(item->count);
        if (usage.count == 0 || encloses(usage.text, found.text)) continue;

        bytes.begin = bytes.end;
        bytes.end += item->size;
        part.body.back() = parts.texts.emplace_back(",\"usage\":")
                               .append(usage_share(usage.element, usage.text, bytes))
                               .append("}");
        part.fields.emplace_back("Outrider-Usage", "estimate");
    }
    return parts;
}

}  // namespace outrider::filters
