#include "filters/policy/batch_format.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/check.h"
#include "filters/policy/json_reader.h"
#include "filters/policy/json_slices.h"

namespace outrider::policy {

namespace {

bool is_token(std::string_view name) {
    constexpr std::string_view kOthers = "!#$%&'*+-.^_`|~";
    return !name.empty() && std::all_of(name.begin(), name.end(), [&](char c) {
        return ascii_digit(c) || (ascii_lower(c) >= 'a' && ascii_lower(c) <= 'z') ||
               kOthers.find(c) != std::string_view::npos;
    });
}
bool is_field_value(std::string_view value) {
    return std::none_of(value.begin(), value.end(), [](char c) {
        const auto byte = static_cast<unsigned char>(c);
        return (byte < 0x20 && c != '\t') || byte == 0x7f;
    });
}
// Framing and connection fields are hop-by-hop.
bool is_dropped(std::string_view name) {
    constexpr std::array<std::string_view, 8> kNames = {
        "Connection", "Content-Length", "Keep-Alive",        "Proxy-Connection",
        "TE",         "Trailer",        "Transfer-Encoding", "Upgrade"};
    return std::any_of(kNames.begin(), kNames.end(), [&](std::string_view n) { return iequals(n, name); });
}

constexpr std::size_t kFieldsMax = 100;

bool add_field(BatchSplitter::Part& part, std::string_view name, dom::element value) {
    std::string_view text;
    if (value.get(text) != simdjson::SUCCESS || !is_field_value(text)) return false;
    if (is_dropped(name)) return true;
    if (part.fields.size() >= kFieldsMax) return false;
    part.fields.emplace_back(name, trim_ows(text));
    return true;
}

bool read_fields(BatchSplitter::Part& part, dom::element headers) {
    dom::object object;
    if (headers.get(object) != simdjson::SUCCESS) return false;
    for (const dom::key_value_pair field : object) {
        if (!is_token(field.key)) return false;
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

// Fills the part of the item that a JSON-RPC response belongs to, and returns its index (nullopt: a stray).
std::optional<std::size_t> take_response(dom::element element, std::string_view text,
                                         std::span<const BatchItem* const> items,
                                         std::vector<BatchSplitter::Part>& parts) {
    dom::object object;
    if (element.get(object) != simdjson::SUCCESS) return std::nullopt;
    const auto [id] = find_members<1>(object, text, {"id"});
    std::uint64_t number = 0;
    if (id.count != 1 || id.element.get(number) != simdjson::SUCCESS) return std::nullopt;
    if (number == 0 || number > items.size() || items[number - 1]->notification) return std::nullopt;
    const std::size_t index = number - 1;
    const auto begin = static_cast<std::size_t>(id.text.data() - text.data());
    parts[index].body = {text.substr(0, begin), items[index]->id(), text.substr(begin + id.text.size())};
    return index;
}

// Some applications ignore the case of names, and read the id of {"id": 1, "ID": 2} as 2. Their response
// would then seem to belong to another member.
bool has_ambiguous_name(dom::element element) {
    dom::object object;
    if (element.get(object) != simdjson::SUCCESS) return false;
    constexpr std::array<std::string_view, 3> kNames = {"jsonrpc", "method", "id"};
    return std::any_of(object.begin(), object.end(), [&](const dom::key_value_pair& pair) {
        return std::any_of(kNames.begin(), kNames.end(), [&](std::string_view name) {
            return pair.key != name && iequals(pair.key, name);
        });
    });
}

// Fills `item`, or returns an error message.
std::optional<std::string> read_rpc_request(dom::element element, std::string_view text, BatchItem& item) {
    dom::object object;
    if (element.get(object) != simdjson::SUCCESS) return "a JSON-RPC request is an object";
    const auto [version, method, id] = find_members<3>(object, text, {"jsonrpc", "method", "id"});
    std::string_view value;
    if (version.count != 1 || version.element.get(value) != simdjson::SUCCESS || value != "2.0")
        return R"(a JSON-RPC request says "jsonrpc": "2.0")";
    if (method.count != 1 || !method.element.is_string())
        return "a JSON-RPC request has one method, a string";
    if (id.count > 1) return "a JSON-RPC request has one id";
    item.notification = id.count == 0;
    if (item.notification) return std::nullopt;
    if (!id.element.is_string() && !id.element.is_number() && !id.element.is_null())
        return "the id of a JSON-RPC request is a string, a number or null";
    item.id_begin = static_cast<std::size_t>(id.text.data() - text.data());
    item.id_size = id.text.size();
    return std::nullopt;
}

}  // namespace

// --- admission ---------------------------------------------------------------------------------------------

BatchAdmission::BatchAdmission(FormatLimits limits)
    : limits_(limits), json_(std::make_unique<JsonReader>(limits.member_bytes_max.value, limits.depth_max)) {}
BatchAdmission::~BatchAdmission() = default;

BatchAdmission::Decision BatchAdmission::decide(BatchFormat format, std::string_view body) {
    const auto refuse = [](std::string reason) {
        return Decision{.fit = BatchFit::kRefused, .reason = std::move(reason), .item = {}};
    };
    body = trim_json(body);
    if (body.size() > limits_.member_bytes_max.value) return refuse("the body is too large for a batch");
    const std::string_view text = json_->hold(body);
    const auto element = json_->parse(text);
    if (!element) return refuse("the body cannot be part of a batch: " + json_->error());

    Decision decision{.fit = BatchFit::kMember, .reason = {}, .item = {}};
    if (format == BatchFormat::kJsonRpc) {
        if (element->is_array() || has_ambiguous_name(*element))
            return {.fit = BatchFit::kBypass, .reason = {}, .item = {}};
        if (auto wrong = read_rpc_request(*element, text, decision.item)) return refuse(std::move(*wrong));
    }
    decision.item.text = text;
    if (format == BatchFormat::kNdjson && text.find_first_of("\r\n") != std::string_view::npos) {
        std::size_t size = 0;
        decision.item.text.resize(text.size() + simdjson::SIMDJSON_PADDING);  // it writes whole vectors
        const auto code = simdjson::minify(text.data(), text.size(), decision.item.text.data(), size);
        require(code == simdjson::SUCCESS, "valid JSON must minify without error");
        decision.item.text.resize(size);
    }
    return decision;
}

// --- the call ----------------------------------------------------------------------------------------------

std::string batch_body(BatchFormat format, std::span<const BatchItem* const> items) {
    std::size_t size = 2;
    for (const BatchItem* item : items) {
        size += item->bytes_in_call().value;
    }
    std::string body;
    body.reserve(size);
    if (format == BatchFormat::kNdjson) {
        for (const BatchItem* item : items) {
            body.append(item->text).push_back('\n');
        }
        return body;
    }
    for (std::size_t i = 0; i < items.size(); ++i) {
        const BatchItem& item = *items[i];
        body.push_back(i == 0 ? '[' : ',');
        if (item.id_size == 0) {
            body.append(item.text);
            continue;
        }
        body.append(item.text, 0, item.id_begin);
        body.append(std::to_string(i + 1));
        body.append(item.text, item.id_begin + item.id_size);
    }
    if (items.empty()) body.push_back('[');
    body.push_back(']');
    return body;
}

std::string_view batch_content_type(BatchFormat format) {
    return format == BatchFormat::kNdjson ? "application/x-ndjson" : "application/json";
}

// --- the response ------------------------------------------------------------------------------------------

BatchSplitter::BatchSplitter(FormatLimits limits)
    : limits_(limits),
      json_(std::make_unique<JsonReader>(limits.response_bytes_max.value, limits.depth_max)) {}
BatchSplitter::~BatchSplitter() = default;

std::string BatchSplitter::Part::joined() const {
    std::string out;
    for (const std::string_view piece : body) {
        out.append(piece);
    }
    return out;
}

Result<BatchSplitter::Parts> BatchSplitter::split(BatchFormat format, bool envelope,
                                                  std::span<const BatchItem* const> items,
                                                  std::string_view response) {
    if (response.size() > limits_.response_bytes_max.value) return Error{"the batch response is too large"};
    switch (format) {
        case BatchFormat::kJsonArray:
            return split_array(json_->hold(trim_json(response)), envelope, items.size());
        case BatchFormat::kNdjson:
            return split_lines(json_->hold(response), envelope, items.size());
        case BatchFormat::kJsonRpc:
            return split_rpc(json_->hold(trim_json(response)), items);
    }
    return Error{"the batch has no format"};
}

Result<BatchSplitter::Parts> BatchSplitter::split_array(std::string_view held, bool envelope,
                                                        std::size_t items) {
    const auto element = json_->parse(held);
    if (!element) return Error{"the batch response cannot be read: " + json_->error()};
    dom::array array;
    if (element->get(array) != simdjson::SUCCESS) return Error{"the batch response is not an array"};
    Parts parts;
    JsonSlices slices(held);
    std::size_t count = 0;
    for (const dom::element child : array) {
        if (++count <= items) parts.parts.push_back(read_element(envelope, child, slices.next()));
    }
    if (count != items) return wrong_count(count, items, "elements");
    return parts;
}

Result<BatchSplitter::Parts> BatchSplitter::split_lines(std::string_view held, bool envelope,
                                                        std::size_t items) {
    if (!simdjson::validate_utf8(held.data(), held.size()))
        return Error{"the batch response cannot be read: it is not UTF-8"};
    if (!held.empty() && held.back() == '\n') held.remove_suffix(1);  // ends the last line
    const auto breaks = static_cast<std::size_t>(std::count(held.begin(), held.end(), '\n'));
    const std::size_t count = held.empty() ? 0 : breaks + 1;
    if (count != items) return wrong_count(count, items, "lines");
    Parts parts;
    while (parts.parts.size() < count) {
        const std::size_t end = std::min(held.find('\n'), held.size());
        const std::string_view line = trim_json(held.substr(0, end));
        held.remove_prefix(std::min(end + 1, held.size()));
        if (const auto element = json_->parse(line)) {
            parts.parts.push_back(read_element(envelope, *element, line));
        } else {
            parts.parts.push_back(
                failed_part("its line of the batch response cannot be read: " + json_->error()));
        }
    }
    return parts;
}

Result<BatchSplitter::Parts> BatchSplitter::split_rpc(std::string_view held,
                                                      std::span<const BatchItem* const> items) {
    Parts parts;
    parts.parts.resize(items.size());
    std::vector<std::uint8_t> responses(items.size());
    const bool none_expected =
        std::all_of(items.begin(), items.end(), [](const BatchItem* item) { return item->notification; });
    if (!held.empty() || !none_expected) {
        const auto element = json_->parse(held);
        if (!element) return Error{"the batch response cannot be read: " + json_->error()};
        dom::array array;
        if (element->get(array) != simdjson::SUCCESS) return Error{"the batch response is not an array"};
        JsonSlices slices(held);
        for (const dom::element child : array) {
            const auto matched = take_response(child, slices.next(), items, parts.parts);
            if (matched) {
                responses[*matched] = static_cast<std::uint8_t>(std::min(responses[*matched] + 1, 2));
            } else {
                ++parts.strays;
            }
        }
    }
    for (std::size_t i = 0; i < items.size(); ++i) {
        if (items[i]->notification) {
            parts.parts[i].status = 204;
        } else if (responses[i] == 0) {
            parts.parts[i] = failed_part("the batch response has no entry with its id");
        } else if (responses[i] > 1) {
            parts.parts[i] = failed_part("the batch response has more than one entry with its id");
        }
    }
    return parts;
}

}  // namespace outrider::policy
