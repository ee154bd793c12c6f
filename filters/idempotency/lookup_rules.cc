#include "filters/idempotency/lookup_rules.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/byte_order_mark.h"
#include "base/json/reader.h"

namespace outrider::filters {
namespace {
namespace lookup {

constexpr std::size_t kDepthMax = 1024;
constexpr std::size_t kValueBytesMax = 128;

// A shape is shared through the key store, so its size has a limit.
constexpr std::size_t kMemberBytesMax = 16 * 1024;

bool is_letter_or_digit(char c) {
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

std::optional<JsonMember> parse(JsonReader& reader, std::string_view text) {
    const std::string_view held = reader.hold(trim_json(without_byte_order_mark(text)));
    const std::optional<dom::element> root = reader.parse(held);
    if (!root) return std::nullopt;
    return JsonMember{.element = *root, .text = held, .count = 1};
}

bool has_text(const JsonMember& value, std::string_view wanted) {
    if (value.count != 1) return false;
    if (std::string_view string; value.element.get(string) == simdjson::SUCCESS) return string == wanted;
    return (value.element.is_number() || value.element.is_bool()) && value.text == wanted;
}

// Returns the first pointer at which `item` differs, or null.
const std::string* difference(const LookupQuestion& question, const JsonMember& item) {
    for (const auto& [pointer, wanted] : question.match) {
        if (!has_text(member_at(item, pointer), wanted)) return &pointer;
    }
    return nullptr;
}

LookupAnswer unclear(std::string why) {
    return {.kind = LookupAnswer::Kind::kUnclear, .text = std::move(why)};
}

LookupAnswer answer_in_document(const LookupQuestion& question, const JsonMember& document) {
    if (const std::string* const pointer = difference(question, document))
        return unclear(
            fmt::format("returned a result whose {} differs from `match`, or is missing", *pointer));
    return {.kind = LookupAnswer::Kind::kFound, .text = std::string(document.text)};
}

LookupAnswer answer_in_list(const LookupQuestion& question, const JsonMember& list) {
    dom::array items;
    if (list.count != 1 || list.element.get(items) != simdjson::SUCCESS)
        return unclear(fmt::format("returned no array at `list` (\"{}\")", *question.list));

    LookupAnswer answer{.kind = LookupAnswer::Kind::kAbsent, .text = "returned an empty list"};
    JsonSlices slices(list.text);
    for (const dom::element element : items) {
        const JsonMember item{.element = element, .text = slices.next(), .count = 1};
        if (answer.kind == LookupAnswer::Kind::kFound) {
            if (difference(question, item) == nullptr) return unclear("returned several results that match");
        } else if (answer.kind == LookupAnswer::Kind::kAbsent || difference(question, item) == nullptr) {
            answer = answer_in_document(question, item);
        }
    }
    return answer;
}

// Returns the names and values of an object as they are spelled, or nullopt for any other text.
std::optional<std::vector<std::pair<std::string, std::string>>> members_of(std::string_view text) {
    JsonReader reader(kDepthMax);
    const std::optional<JsonMember> root = parse(reader, text);
    dom::object object;
    if (!root || root->element.get(object) != simdjson::SUCCESS) return std::nullopt;

    std::vector<std::pair<std::string, std::string>> members;
    JsonSlices slices(root->text);
    for (auto member = object.begin(); member != object.end(); ++member) {
        const std::string_view value = slices.next();
        members.emplace_back(slices.name(), value);
    }
    return members;
}

}  // namespace lookup
}  // namespace

bool is_lookup_value(std::string_view value) {
    const auto is_allowed = [](char c) {
        return lookup::is_letter_or_digit(c) || c == '.' || c == '_' || c == ':' || c == '-';
    };
    return !value.empty() && value.size() <= lookup::kValueBytesMax &&
           lookup::is_letter_or_digit(value.front()) && std::ranges::all_of(value, is_allowed);
}

LookupAnswer read_answer(const LookupQuestion& question, int status, std::string_view body) {
    using enum LookupAnswer::Kind;
    if (status != 200) {
        const bool is_absent = status == 404 && !question.list;
        const bool is_denied = status == 401 || status == 403;
        return {.kind = is_absent   ? kAbsent
                        : is_denied ? kDenied
                                    : kUnclear,
                .text = fmt::format("got {}", status)};
    }

    JsonReader reader(lookup::kDepthMax);
    const std::optional<JsonMember> root = lookup::parse(reader, body);
    if (!root) return lookup::unclear("returned a body that is not JSON");
    if (!question.list) return lookup::answer_in_document(question, *root);
    return lookup::answer_in_list(question,
                                  question.list->empty() ? *root : member_at(*root, *question.list));
}

ResponseShape shape_of(int status, std::optional<std::string_view> body) {
    ResponseShape shape{.status = static_cast<std::uint16_t>(status)};
    if (body && body->empty()) shape.body = ResponseShape::Body::kEmpty;
    const auto members = body && !body->empty() ? lookup::members_of(*body) : std::nullopt;
    if (!members) return shape;

    std::size_t bytes = 0;
    for (const auto& member : *members)
        bytes += member.first.size();
    if (bytes > lookup::kMemberBytesMax) return shape;

    shape.body = ResponseShape::Body::kObject;
    for (const auto& member : *members)
        shape.members.push_back(member.first);
    std::ranges::sort(shape.members);
    return shape;
}

std::optional<std::string> body_from(const ResponseShape& shape, std::string_view document) {
    if (shape.body == ResponseShape::Body::kEmpty) return "";
    const auto members =
        shape.body == ResponseShape::Body::kObject ? lookup::members_of(document) : std::nullopt;
    if (!members) return std::nullopt;

    std::string body;
    std::vector<std::string> taken;
    for (const auto& [name, value] : *members) {
        if (!std::ranges::binary_search(shape.members, name)) continue;
        body.append(body.empty() ? "" : ",").append(name).append(":").append(value);
        taken.push_back(name);
    }
    std::ranges::sort(taken);
    if (taken != shape.members) return std::nullopt;
    return "{" + body + "}";
}

std::string contradiction_in(int status, const LookupAnswer& answer) {
    const bool succeeded = status / 100 == 2;
    if (succeeded && answer.kind == LookupAnswer::Kind::kAbsent)
        return fmt::format("a POST got {}, but the GET right after it {}", status, answer.text);
    if (!succeeded && answer.kind == LookupAnswer::Kind::kFound)
        return fmt::format("a POST was rejected with {}, but the GET right after it found the request",
                           status);
    return {};
}

Proof merged(const Proof& own, const Proof& stored, bool own_is_newer) {
    if (own.off_until != stored.off_until) return own.off_until > stored.off_until ? own : stored;
    Proof both = stored;
    if (own.shape && (own_is_newer || !stored.shape)) both.shape = own.shape;
    return both;
}

LookupStep next_lookup_step(const BlockedRetry& retry) {
    using enum LookupStep;
    using Kind = LookupAnswer::Kind;
    // After a restart of a database, each of a service's stale connections can cause a 5xx of its own. A
    // limit remains, because a handler that always fails may have effects that the GET does not show.
    constexpr std::uint32_t kErrorRepeatsMax = 3;
    if (!retry.was_absent || retry.standing == Standing::kUnproven) return kAsUsual;

    if (retry.standing == Standing::kProven) {
        if (retry.answer == Kind::kFound) return kFinish;
        if (retry.answer == Kind::kDenied) return kGiveUp;
        if (retry.answer == Kind::kAbsent && retry.after && retry.age >= *retry.after)
            return retry.error_repeats >= kErrorRepeatsMax ? kAsUsual : kExecute;
    }
    if (retry.time_is_up) return kGiveUp;
    return retry.standing == Standing::kProven && !retry.answer ? kAsk : kWait;
}

}  // namespace outrider::filters
