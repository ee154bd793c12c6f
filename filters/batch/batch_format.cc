#include "filters/batch/batch_format.h"

#include <algorithm>

#include "base/byte_scan.h"
#include "base/bytes.h"
#include "base/http_syntax.h"
#include "base/json/reader.h"
#include "base/json/slices.h"
#include "filters/batch/batch_lines.h"

namespace outrider::filters {

namespace {

// Returns true for the headers that frame a message or describe a connection. Such headers are ignored when
// they appear in an envelope. An envelope is an object with `status`, `headers` and `body`, which a service
// can return for each request of a batch.
bool is_hop_by_hop(std::string_view name) {
    constexpr std::array<std::string_view, 8> kNames = {
        "Connection", "Content-Length", "Keep-Alive",        "Proxy-Connection",
        "TE",         "Trailer",        "Transfer-Encoding", "Upgrade"};
    return std::any_of(kNames.begin(), kNames.end(),
                       [&](std::string_view known) { return iequals(known, name); });
}

constexpr std::size_t kFieldsMax = 100;

// Adds one header of an envelope to `part`, the response for one client. Returns false for an invalid value,
// or too many headers.
bool add_field(BatchSplitter::Part& part, std::string_view name, dom::element value) {
    std::string_view text;
    if (value.get(text) != simdjson::SUCCESS || !http::is_field_text(text)) return false;
    if (is_hop_by_hop(name)) return true;
    if (part.fields.size() >= kFieldsMax) return false;
    part.fields.emplace_back(name, trim_ows(text));
    return true;
}

bool read_fields(BatchSplitter::Part& part, dom::element headers) {
    dom::object object;
    if (headers.get(object) != simdjson::SUCCESS) return false;
    for (const dom::key_value_pair field : object) {
        if (!http::is_token(field.key)) return false;
        dom::array values;
        if (field.value.get(values) != simdjson::SUCCESS) {
            if (!add_field(part, field.key, field.value)) return false;
            continue;
        }
        for (const dom::element value : values) {
            if (!add_field(part, field.key, value)) return false;
        }
    }
    return true;
}

BatchSplitter::Part failed_part(std::string_view why) {
    BatchSplitter::Part part;
    part.error = why;
    return part;
}

// Makes the response for one request of the batch from one element of the call's response. `text` is that
// element's original JSON text.
BatchSplitter::Part read_element(bool envelope, dom::element element, std::string_view text) {
    BatchSplitter::Part part;
    if (!envelope) {
        part.body[0] = text;
        return part;
    }

    dom::object object;
    if (element.get(object) != simdjson::SUCCESS)
        return failed_part("its part of the batch response is not an object with a status");
    const auto [status, headers, body] = find_members<3>(object, text, {"status", "headers", "body"});
    if (status.count > 1 || headers.count > 1 || body.count > 1)
        return failed_part("its part of the batch response has a status, headers or a body twice");

    std::int64_t code = 0;
    if (status.count == 0 || status.element.get(code) != simdjson::SUCCESS || code < 200 || code > 999)
        return failed_part("its part of the batch response has no status from 200 to 999");
    part.status = static_cast<int>(code);

    if (headers.count == 1 && !read_fields(part, headers.element))
        return failed_part("its part of the batch response has invalid HTTP headers");
    if (body.count == 1) part.body[0] = body.text;
    return part;
}

Error wrong_count(std::size_t count, std::size_t items, std::string_view what) {
    return {"the batch response has " + std::to_string(count) + " " + std::string(what) + " for " +
            std::to_string(items) + " requests"};
}

// Finds the request that a JSON-RPC response belongs to, and stores the response in that request's element of
// `parts`. In the batched call, each request's id was replaced by the request's position, so the client's
// original id is put back. Returns the request's index, or nothing if the response matches no request.
std::optional<std::size_t> take_response(dom::element element, std::string_view text,
                                         std::span<const BatchItem* const> items,
                                         std::vector<BatchSplitter::Part>& parts) {
    dom::object object;
    if (element.get(object) != simdjson::SUCCESS) return std::nullopt;
    const auto [id] = find_members<1>(object, text, {"id"});
    std::uint64_t number = 0;
    if (id.count != 1 || id.element.get(number) != simdjson::SUCCESS) return std::nullopt;
    if (number == 0 || number > items.size() || items[number - 1]->size == 0) return std::nullopt;

    const std::size_t index = number - 1;
    const auto begin = static_cast<std::size_t>(id.text.data() - text.data());
    parts[index].body = {text.substr(0, begin), items[index]->piece(), text.substr(begin + id.text.size())};
    return index;
}

// Returns true for the response of a server that could not tell which request it rejects.
bool is_error_without_id(dom::element element, std::string_view text) {
    dom::object object;
    if (element.get(object) != simdjson::SUCCESS) return false;
    const auto [id, error] = find_members<2>(object, text, {"id", "error"});
    return error.count == 1 && !error.element.is_null() &&
           (id.count == 0 || (id.count == 1 && id.element.is_null()));
}

// Returns true if a JSON-RPC request has a name such as "ID", which differs from a standard name only in
// case. Some services ignore case, and read the id of {"id": 1, "ID": 2} as 2. The response would then go to
// another request in the batch.
bool has_ambiguous_name(dom::object object) {
    constexpr std::array<std::string_view, 3> kNames = {"jsonrpc", "method", "id"};
    return std::any_of(object.begin(), object.end(), [&](const dom::key_value_pair& pair) {
        return std::any_of(kNames.begin(), kNames.end(), [&](std::string_view name) {
            return pair.key != name && iequals(pair.key, name);
        });
    });
}

// Records in `item` where the request's id is. Returns false unless the request is one of JSON-RPC 2.0.
bool read_rpc_request(dom::element element, std::string_view text, BatchItem& item) {
    dom::object object;
    if (element.get(object) != simdjson::SUCCESS || has_ambiguous_name(object)) return false;
    const auto [version, method, id] = find_members<3>(object, text, {"jsonrpc", "method", "id"});
    std::string_view value;
    if (version.count != 1 || version.element.get(value) != simdjson::SUCCESS || value != "2.0") return false;
    if (method.count != 1 || !method.element.is_string() || id.count > 1) return false;
    if (id.count == 0) return true;  // a notification
    if (!id.element.is_string() && !id.element.is_number() && !id.element.is_null()) return false;

    item.begin = static_cast<std::size_t>(id.text.data() - text.data());
    item.size = id.text.size();
    return true;
}

void append_lines(std::string& body, std::span<const BatchItem* const> items) {
    for (const BatchItem* item : items) {
        body.append(item->text);
        if (!body.ends_with('\n')) body.push_back('\n');
    }
}

// Writes a JSON array. The id of each JSON-RPC request is replaced by its position, counted from 1.
void append_array(std::string& body, std::span<const BatchItem* const> items) {
    for (std::size_t i = 0; i < items.size(); ++i) {
        const BatchItem& item = *items[i];
        body.append(i == 0 ? "[" : ",").append(item.text, 0, item.begin);
        if (item.size != 0) body.append(std::to_string(i + 1));
        body.append(item.text, item.begin + item.size);
    }
    body.push_back(']');
}

// Writes the first request's body, with the items of all other requests appended to its array.
void append_field(std::string& body, std::span<const BatchItem* const> items) {
    const BatchItem& first = *items.front();
    body.append(first.text, 0, first.begin + first.size);
    for (const BatchItem* item : items.subspan(1))
        body.append(",").append(item->piece());
    body.append(first.text, first.begin + first.size);
}

bool is_lines(BatchFormat format) {
    return format == BatchFormat::kLines || format == BatchFormat::kInflux;
}

}  // namespace

// --- admission ---------------------------------------------------------------------------------------------

BatchAdmission::BatchAdmission(BatchShape shape, FormatLimits limits)
    : shape_(std::move(shape)), limits_(limits) {}

BatchAdmission::Decision BatchAdmission::decide(std::string_view body, std::string_view timestamp) {
    if (shape_.format == BatchFormat::kJsonField) return decide_field(body);
    if (!is_lines(shape_.format)) return decide_value(trim_json(body));

    auto [count, text, timestamp_missing] = shape_.format == BatchFormat::kInflux
                                                ? joinable_points(body, timestamp)
                                                : JoinablePoints{joinable_lines(body), std::string(body)};
    if (timestamp_missing) return {.fit = BatchFit::kBypass, .why_alone = BatchOutcome::kTimestamp};
    if (count == 0) return {.fit = BatchFit::kBypass};
    return {.fit = BatchFit::kMember, .item = {.text = std::move(text), .count = count}};
}

BatchAdmission::Decision BatchAdmission::decide_value(std::string_view body) {
    if (body.size() > limits_.member_bytes_max.value) return {.reason = "the body is too large for a batch"};
    JsonReader json(limits_.depth_max);
    const std::string_view text = json.hold(body);
    const auto element = json.parse(text);

    Decision decision{.fit = BatchFit::kMember};
    if (shape_.format == BatchFormat::kJsonRpc &&
        !(element && read_rpc_request(*element, text, decision.item)))
        return {.fit = BatchFit::kBypass};
    if (!element) return {.reason = "the body cannot be part of a batch: " + json.error()};

    const bool breaks_line = shape_.format == BatchFormat::kNdjson &&
                             has_byte(text, [](auto c) { return c == '\r' || c == '\n'; });
    decision.item.text = breaks_line ? minified(text) : std::string(text);
    return decision;
}

// --- the call ----------------------------------------------------------------------------------------------

std::string batch_body(BatchFormat format, std::span<const BatchItem* const> items) {
    if (is_lines(format) && items.size() == 1) return items.front()->text;

    std::size_t size = 0;
    for (const BatchItem* item : items)
        size += item->bytes_in_call(format).value;
    std::string body;
    body.reserve(size);

    if (format == BatchFormat::kJsonField) {
        append_field(body, items);
    } else if (is_lines(format) || format == BatchFormat::kNdjson) {
        append_lines(body, items);
    } else {
        append_array(body, items);
    }
    return body;
}

// --- the response ------------------------------------------------------------------------------------------

BatchSplitter::BatchSplitter(BatchShape shape, FormatLimits limits)
    : shape_(std::move(shape)), limits_(limits) {}

std::string BatchSplitter::Part::joined() const {
    std::string out;
    for (const std::string_view piece : body) {
        out.append(piece);
    }
    return out;
}

Result<BatchSplitter::Parts> BatchSplitter::split(std::span<const BatchItem* const> items,
                                                  std::string_view response, ResponseHistory& history) {
    surplus_ = 0;
    if (response.size() > limits_.response_bytes_max.value) return Error{"the batch response is too large"};
    if (!is_lines(shape_.format)) {
        auto json = std::make_shared<JsonReader>(limits_.depth_max);
        Result<Parts> parts = split_json(*json, items, response, history);
        if (parts) parts->json = std::move(json);
        return parts;
    }
    if (response.empty()) return Parts{.parts = std::vector<Part>(items.size()), .texts = {}};
    return Error{
        "the server accepted a batched call, but its response has a body that cannot be split; the rows may "
        "have been stored"};
}

Result<BatchSplitter::Parts> BatchSplitter::split_json(JsonReader& json,
                                                       std::span<const BatchItem* const> items,
                                                       std::string_view response, ResponseHistory& history) {
    if (shape_.format == BatchFormat::kNdjson) return split_ndjson(json, json.hold(response), items.size());
    const std::string_view held = json.hold(trim_json(response));
    if (shape_.format == BatchFormat::kJsonRpc) return split_rpc(json, held, items);
    if (shape_.format == BatchFormat::kJsonField) return split_field(json, held, items, history.members);
    return split_array(json, held, items.size());
}

Result<BatchSplitter::Parts> BatchSplitter::split_array(JsonReader& json, std::string_view held,
                                                        std::size_t items) {
    const auto element = json.parse(held);
    if (!element) return Error{"the batch response cannot be read: " + json.error()};
    dom::array array;
    if (element->get(array) != simdjson::SUCCESS) return Error{"the batch response is not an array"};

    Parts parts;
    JsonSlices slices(held);
    std::size_t count = 0;
    for (const dom::element child : array) {
        ++count;
        if (count <= items) parts.parts.push_back(read_element(shape_.envelope, child, slices.next()));
    }
    if (count != items) return wrong_count(count, items, "elements");
    return parts;
}

Result<BatchSplitter::Parts> BatchSplitter::split_ndjson(JsonReader& json, std::string_view held,
                                                         std::size_t items) {
    if (!simdjson::validate_utf8(held.data(), held.size()))
        return Error{"the batch response cannot be read: it is not UTF-8"};
    if (!held.empty() && held.back() == '\n') held.remove_suffix(1);  // ends the last line
    const std::size_t breaks = count_bytes(held, [](auto c) { return c == '\n'; });
    const std::size_t count = held.empty() ? 0 : breaks + 1;
    if (count != items) return wrong_count(count, items, "lines");

    Parts parts;
    while (parts.parts.size() < count) {
        const std::string_view line = trim_json(take_until(held, '\n'));
        if (const auto element = json.parse(line)) {
            parts.parts.push_back(read_element(shape_.envelope, *element, line));
        } else {
            parts.parts.push_back(
                failed_part("its line of the batch response cannot be read: " + json.error()));
        }
    }
    return parts;
}

Result<BatchSplitter::Parts> BatchSplitter::split_rpc(JsonReader& json, std::string_view held,
                                                      std::span<const BatchItem* const> items) {
    Parts parts;
    parts.parts.resize(items.size());
    std::vector<std::size_t> responses(items.size());
    std::size_t unmatched = 0;
    std::string_view error_without_id;
    const auto take = [&](dom::element element, std::string_view text) {
        if (const auto matched = take_response(element, text, items, parts.parts)) {
            ++responses[*matched];
            return;
        }
        ++unmatched;
        if (is_error_without_id(element, text)) error_without_id = text;
    };

    const bool none_expected =
        std::all_of(items.begin(), items.end(), [](const BatchItem* item) { return item->size == 0; });
    if (!held.empty() || !none_expected) {
        const auto element = json.parse(held);
        if (!element) return Error{"the batch response cannot be read: " + json.error()};
        if (dom::array array; element->get(array) == simdjson::SUCCESS) {
            JsonSlices slices(held);
            for (const dom::element child : array)
                take(child, slices.next());
        } else {
            if (items.size() == 1) take(*element, held);
            if (items.size() != 1 || (unmatched != 0 && error_without_id.empty()))
                return Error{"the batch response is not an array"};
        }
    }

    // An error without an id may quote its request. A server may also send one for a notification.
    const bool fits_one = unmatched == 1 && !error_without_id.empty() &&
                          static_cast<std::size_t>(std::ranges::count(responses, 1U)) + 1 == items.size();
    for (std::size_t i = 0; i < items.size(); ++i) {
        if (responses[i] == 0 && fits_one) {
            parts.parts[i].body[0] = error_without_id;
        } else if (items[i]->size == 0) {
            parts.parts[i].status = 204;
        } else if (responses[i] == 0) {
            parts.parts[i] = failed_part("the batch response has no entry with its id");
        } else if (responses[i] > 1) {
            parts.parts[i] = failed_part("the batch response has more than one entry with its id");
        }
    }
    return parts;
}

}  // namespace outrider::filters
