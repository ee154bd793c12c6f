// Reads the input as a member of a batch, and as the batch's response.
//
// Properties:
//   * An admitted member is one value that cannot corrupt others: placed between two members, it splits out
//     again unchanged.
//   * A response splits into one JSON value per member, in the response's order (JSON-RPC:
//     with the ids restored).
//   * Joined lines or items can be joined again, and their counts add up.
//   * Nothing is read outside of the input.
//
// In the first byte, bits 0, 1 and 6 are the format, bit 2 is the envelope or renumber, and bits 3 to 5 are
// the number of members. The member follows up to the first zero byte, and then the response.
#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "base/contains.h"
#include "filters/batch/batch_format.h"
#include "filters/batch/batch_lines.h"
#include "filters/batch/batch_request.h"

namespace {
using namespace outrider;
using namespace outrider::filters;
using BatchFit = BatchAdmission::BatchFit;

constexpr FormatLimits kLimits{
    .depth_max = 32, .member_bytes_max = {1 << 16}, .response_bytes_max = {1 << 17}};

// These are the parts of the input's first byte.
constexpr unsigned kFormatMask = 0x03;
constexpr unsigned kOptionBit = 0x04;
constexpr unsigned kMembersShift = 3;
constexpr unsigned kMembersMask = 0x07;
constexpr unsigned kJoinedFormatBit = 0x40;

// A call in a joined format looks like a single request.
constexpr BatchFormat kListFormats[] = {BatchFormat::kJsonArray, BatchFormat::kNdjson, BatchFormat::kJsonRpc};
constexpr BatchFormat kJoinedFormats[] = {BatchFormat::kJsonField, BatchFormat::kLines, BatchFormat::kInflux};

BatchItem valid_item(BatchFormat format, BatchAdmission& admission) {
    std::string_view body = R"({"a":[{"i":0}]})";
    if (format == BatchFormat::kJsonRpc) body = R"({"jsonrpc":"2.0","method":"m","id":"x"})";
    if (format == BatchFormat::kInflux) body = R"(m s="a" 1)";
    return admission.decide(body).item;
}

// Checks the formats in which a batched call looks like a single request.
void check_joined(const BatchShape& shape, std::string_view body, BatchAdmission& admission,
                  BatchSplitter& splitter) {
    const auto decision = admission.decide(body, "7");
    require(decision.fit != BatchFit::kRefused, "a body that does not fit goes alone");
    if (decision.fit != BatchFit::kMember) return;
    const BatchItem& item = decision.item;
    const bool stamped = admission.decide(body).fit == BatchFit::kBypass;
    require((batch_body(shape.format, std::vector{&item}) != body) == (stamped || decision.single_text),
            "only timestamps and brackets change a member");
    const BatchItem other = valid_item(shape.format, admission);
    const std::vector<const BatchItem*> items{&item, &other, &item};
    const std::string call = batch_body(shape.format, items);
    const auto again = BatchAdmission(shape).decide(call);
    require(again.fit == BatchFit::kMember && again.item.count == 2 * item.count + 1, "the counts add up");
    require(again.rest == decision.rest, "a call has the rest of its first member");
    if (shape.format != BatchFormat::kJsonField || !shape.renumber.empty()) return;
    ResponseHistory history;
    const auto parts = splitter.split(items, call, history);  // an echoed call
    // A value beside the items takes at least two bytes, so a short body cannot have too many of them.
    if (!parts && body.size() > CommonHashes::kMax) return;
    require(parts.ok(), "a call comes apart");
    require(admission.decide(parts->parts[1].joined()).item.piece() == other.piece(),
            "a member leaves the others as they are");
}

void check_member(BatchFormat format, std::string_view body, BatchAdmission& admission) {
    const auto decision = admission.decide(body);
    require((decision.fit == BatchFit::kRefused) == !decision.reason.empty(), "a refusal has a reason");
    if (decision.fit != BatchFit::kMember) return;
    const BatchItem& item = decision.item;
    if (format == BatchFormat::kNdjson)
        require(item.text.find_first_of("\r\n") == std::string::npos, "a line is one line");
    const auto again = admission.decide(item.text);
    require(again.fit == BatchFit::kMember && again.item.text == item.text, "a member stays one");

    const BatchItem other = valid_item(format, admission);
    const std::vector<const BatchItem*> items{&other, &item, &other};
    const std::string call = batch_body(format, items);
    BatchSplitter splitter({format}, kLimits);
    ResponseHistory history;
    const auto parts = splitter.split(items, call, history);  // an echoed call
    require(parts.ok() && parts->parts.size() == 3, "a call comes apart");
    require(parts->parts[0].joined() == other.text && parts->parts[2].joined() == other.text,
            "a member leaves the others as they are");
    if (format == BatchFormat::kJsonRpc && item.size == 0) {
        require(parts->parts[1].status == 204 && parts->parts[1].joined().empty(),
                "a notification has no response");
    } else {
        require(parts->parts[1].joined() == item.text, "a member comes out as it went in");
    }
}

void check_response(BatchFormat format, std::size_t members, std::string_view response,
                    BatchAdmission& admission, BatchSplitter& splitter) {
    const BatchItem item = valid_item(format, admission);
    const std::vector<const BatchItem*> items(members, &item);
    ResponseHistory history;
    const auto parts = splitter.split(items, response, history);
    if (!parts) {
        require(!parts.error().message.empty(), "a failure has a sentence");
        return;
    }
    require(parts->parts.size() == members, "each member has its part");
    if (contains(kJoinedFormats, format)) return;
    BatchAdmission check({},
                         {.depth_max = 33, .member_bytes_max = {1 << 17}, .response_bytes_max = {1 << 17}});
    std::size_t from = 0;
    for (const auto& part : parts->parts) {
        if (!part.error.empty()) continue;
        require(part.status == 0 || (part.status >= 200 && part.status <= 999),
                "a part has a final status, or that of its call");
        const std::string body = part.joined();
        if (body.empty()) continue;
        require(check.decide(body).fit == BatchFit::kMember, "a part is one JSON value");
        if (format == BatchFormat::kJsonRpc) continue;
        const std::size_t at = response.find(body, from);
        require(at != std::string_view::npos, "the parts appear in the response, in order");
        from = at + body.size();
    }
}

void check_request(std::string_view text) {
    for (const char* coding : {"gzip", "deflate"})
        require(inflated(coding, text, 5000).value_or("").size() <= 5000, "inflating has a bound");
    require(same_query(text, text), "a query equals itself");
    require(without_parameters(text, std::vector<std::string>{"a"}).size() <= text.size(), "no target grows");
    require(std::string_view("1000").starts_with(influx_timestamp(text, 1000)), "only the unit changes");
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    if (size == 0) return 0;
    const std::uint8_t choices = data[0];
    const std::string_view text(reinterpret_cast<const char*>(data) + 1, size - 1);
    const auto& formats = (choices & kJoinedFormatBit) != 0 ? kJoinedFormats : kListFormats;
    const BatchFormat format = formats[(choices & kFormatMask) % std::size(formats)];
    const bool option = (choices & kOptionBit) != 0;
    const BatchShape shape{format, option, "/a", "/a", option ? "i" : ""};
    const std::size_t zero = std::min(text.find('\0'), text.size());

    check_request(text);
    BatchAdmission admission(shape, kLimits);
    BatchSplitter splitter(shape, kLimits);
    if (contains(kJoinedFormats, format)) {
        check_joined(shape, text.substr(0, zero), admission, splitter);
    } else {
        check_member(format, text.substr(0, zero), admission);
    }
    check_response(format, (choices >> kMembersShift) & kMembersMask,
                   text.substr(std::min(zero + 1, text.size())), admission, splitter);
    return 0;
}
