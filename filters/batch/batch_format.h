// Builds the body of a batched call, and splits its response. A "call" is the single upstream request that
// carries a batch, and its "members" are the client requests that it combines. For the members' bodies m1,
// m2, … the formats are:
//
//   lines        m1 LF m2 LF …     the response has no body (batch_lines.h says which can be joined)
//   influx       the same
//   json-field   {…,"a":[m1,m2,…]} an array in the response has one result for each item
//   json-array   [m1,m2,…]         element i of the response belongs to member i
//   ndjson       m1 LF m2 LF …     line i of the response belongs to member i
//   json-rpc     [m1,m2,…] (2.0)   matched by id; the members' ids are replaced by 1, 2, … and restored
//
// In the first three formats, a call has the same format as a single request. So a body that does not fit can
// be forwarded alone (kBypass).
//
// In the other formats a member must be exactly one JSON value: well-formed UTF-8, no byte order mark, nested
// at most depth_max deep, and nothing after it. json-array and ndjson refuse any other body (400) before it
// can break the call for others. Surrounding whitespace is trimmed. An NDJSON member with a line break
// between tokens is minified. Values are joined and split as written, never parsed and printed again, so no
// number changes its digits.
//
// With `envelope`, each response element is an object {"status": 201, "headers": {"Location": "/7"}, "body":
// …}. The status is 200 to 999. The optional headers are strings or arrays of strings. The optional body is
// any value, and is passed on as JSON. Framing and connection headers are dropped, since each message gets
// its own framing. Without `envelope`, each element is a body, and gets the status of the call.
//
// json-field
//   * A member is an object with a non-empty array or a single string at `items`. Members share a call only
//     if they are equal apart from their items (Decision::rest). The call is built around its first member.
//   * Each member gets the response with only its own results. The response may contain NaN and Infinity.
//   * If `results` is empty, the whole response is the array of results.
//   * Even a response to a single member is rejected as unsplittable if it contains a second array with one
//     element per item. In a shared call, every member would see that whole array, including other clients'
//     data.
//   * All other values in the response are copied to each member, and may quote an item, as a list of errors
//     does. A response is therefore unsplittable if it has a value where an earlier response had none, or if
//     an array differs. So it is if a string differs, and has whitespace or is also in an item. Other values,
//     such as ids and timings, may differ. Null, "" and [] count as no value.
//   * Each number in the response's top-level property "usage" is divided among the members, in proportion to
//     the bytes of their items. The shares add up to the whole.
//   * `renumber` names the property of a result that holds the index of its item. That index is rewritten to
//     count from 0 for each member.
//
// JSON-RPC 2.0 (jsonrpc.org/specification)
//   * A member is a request object: "jsonrpc": "2.0", a method, and at most one id (string, number or null).
//     Any other body, such as a request of version 1.0 or a client's own array of requests, is kBypass: it is
//     sent upstream alone and unchanged. So is a request with a property name that differs from these only by
//     case ("ID"), because servers disagree about which one applies.
//   * Ids of different clients may be equal; replacing them makes each unique in its call.
//   * A request without id is a notification and has no response. It is part of the call, and its client gets
//     204 when the call succeeds. If all members are notifications, the response may be empty.
//   * An error object with a member's id affects only that member.
//   * An error object whose id is null or absent goes to the only member without a response, unchanged. If it
//     could be about several members, none gets it.
//   * The response to a list of one may be a bare object, as MCP servers send.
//
// Errors in a response affect
//   * the whole call (split() fails): larger than response_bytes_max; not JSON, too deep, not an array
//     (ndjson: not UTF-8); for json-array and ndjson, a count of elements or lines that differs from the
//     members; for json-field, a wrong count or wrong numbers; for lines and influx, any body.
//   * one member (Part::error): its line is not JSON; its element is not an envelope; for json-rpc, no
//     response with its id, or several (none can be trusted).
//   * no member: any other json-rpc response with an unknown id (the string "1" is not 1), no id, or two ids.
//
// BatchAdmission and BatchSplitter keep no buffers between calls. Neither class is thread-safe.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <list>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/policy_kinds.h"
#include "base/result.h"
#include "base/units.h"
#include "filters/batch/response_history.h"
#include "filters/batch_outcome.h"

namespace outrider {
class JsonReader;
}

namespace outrider::filters {

// Holds a copy of the settings in [route.batch] that describe the format (config/settings/route_policies.h).
struct BatchShape {
    BatchFormat format = BatchFormat::kJsonArray;
    bool envelope = false;
    std::string items{};
    std::string results{};
    std::string renumber{};
};

// Bounds the nesting of JSON, the body of one member, and the body of a call's response.
struct FormatLimits {
    std::size_t depth_max = 64;
    Bytes member_bytes_max{1 << 20};
    Bytes response_bytes_max{8 << 20};
};

// The body of one member, prepared for a call.
struct BatchItem {
    std::string text{};

    // These locate piece() in `text`: the id of a JSON-RPC request, or the items of json-field without their
    // brackets. `size` is 0 for a JSON-RPC notification, and in all other formats.
    std::size_t begin = 0;
    std::size_t size = 0;

    std::size_t count = 1;  // lines or items

    // Holds the body as the client sent it, if `text` differs and the request may still be forwarded alone.
    std::string received{};

    std::string_view piece() const { return std::string_view(text).substr(begin, size); }

    // Returns an upper bound on the bytes that the item adds to a call's body, for BatchQueue.
    Bytes bytes_in_call(BatchFormat format) const {
        constexpr std::size_t kSeparatorBytes = 2;
        constexpr std::size_t kSeparatorAndIdBytes = 24;
        return {text.size() + (format == BatchFormat::kJsonRpc ? kSeparatorAndIdBytes : kSeparatorBytes)};
    }
};

// Decides whether the body of a request can be a member of a call.
class BatchAdmission {
  public:
    explicit BatchAdmission(BatchShape shape, FormatLimits limits = {});

    enum class BatchFit : std::uint8_t {
        kMember,   // may join a call
        kBypass,   // forward alone, without batching
        kRefused,  // respond with 400
    };

    struct Decision {
        BatchFit fit = BatchFit::kRefused;
        std::string reason{};  // a sentence, with kRefused
        BatchItem item{};      // with kMember

        // For json-field, holds the body without its items, in a canonical form.
        std::string rest{};

        // For json-field, says that the body had one string instead of an array of items.
        bool single_text = false;

        BatchOutcome why_alone = BatchOutcome::kBody;  // with kBypass
    };

    // Checks a whole, uncompressed body. The decision holds copies, and no views of `body`. Only influx uses
    // `timestamp`; see joinable_points().
    Decision decide(std::string_view body, std::string_view timestamp = {});

  private:
    Decision decide_value(std::string_view body);
    Decision decide_field(std::string_view body);

    BatchShape shape_;
    FormatLimits limits_;
};

// Returns the body of the call for these members, in their order. There must be at least one.
std::string batch_body(BatchFormat format, std::span<const BatchItem* const> items);

// Divides the response to a call among the call's members.
class BatchSplitter {
  public:
    explicit BatchSplitter(BatchShape shape, FormatLimits limits = {});

    // The response for one member.
    struct Part {
        // If not empty, says why this member has no valid response. The member then gets 502.
        std::string error;

        // Is 0 if the member gets the status of the call.
        int status = 0;

        // Holds the body in up to four pieces. The body is JSON, unless all pieces are empty. The views are
        // valid while the items and the Parts exist.
        std::array<std::string_view, 4> body{};

        // Lists additional headers for this member.
        std::vector<std::pair<std::string, std::string>> fields;

        // Returns a copy of the body in one piece.
        std::string joined() const;
    };

    // Holds the parsed response, so it must not outlive the current event.
    struct Parts {
        std::vector<Part> parts;             // in item order
        std::list<std::string> texts;        // some bodies point into these
        std::shared_ptr<JsonReader> json{};  // others into this
    };

    // Splits the body of a 2xx response to batch_body(format, items) into one Part for each item. An error
    // means that no member gets a response, and is a sentence about the whole call.
    //
    // json-field compares the response with `history`, and then records it there. All calls that use one
    // history must have the same Decision::rest.
    Result<Parts> split(std::span<const BatchItem* const> items, std::string_view response,
                        ResponseHistory& history);

    // Returns how many more results than items the last split() found in json-field; too few give a negative
    // number. Returns 0 in other formats, and if the response had no array of results.
    std::ptrdiff_t surplus() const { return surplus_; }

  private:
    Result<Parts> split_json(JsonReader& json, std::span<const BatchItem* const> items,
                             std::string_view response, ResponseHistory& history);

    // In these functions, `held` is the response as `json` holds it.
    Result<Parts> split_array(JsonReader& json, std::string_view held, std::size_t items);
    Result<Parts> split_ndjson(JsonReader& json, std::string_view held, std::size_t items);
    Result<Parts> split_rpc(JsonReader& json, std::string_view held, std::span<const BatchItem* const> items);
    Result<Parts> split_field(JsonReader& json, std::string_view held,
                              std::span<const BatchItem* const> items, CommonHashes& members);

    BatchShape shape_;
    FormatLimits limits_;
    std::ptrdiff_t surplus_ = 0;
};

}  // namespace outrider::filters
