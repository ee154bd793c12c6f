#include "filters/batch/batch_format.h"

#include <list>
#include <optional>
#include <string>
#include <vector>

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/json/slices.h"
#include "base/random.h"
#include "tests/base/draw.h"
#include "tests/base/resource_cap.h"

namespace outrider::filters::batch_format_test {
namespace {
using testing::ElementsAre;
using testing::HasSubstr;
using testing::Pair;
using BatchFit = BatchAdmission::BatchFit;

constexpr BatchFormat kArray = BatchFormat::kJsonArray;
constexpr BatchFormat kNdjson = BatchFormat::kNdjson;
constexpr BatchFormat kRpc = BatchFormat::kJsonRpc;

struct Call {
    Call(BatchFormat format, const std::vector<std::string>& bodies) : Call(BatchShape{format}, bodies) {}
    Call(const BatchShape& s, const std::vector<std::string>& bodies) : shape(s) {
        BatchAdmission admission(shape);
        for (const std::string& body : bodies) {
            auto decision = admission.decide(body);
            EXPECT_EQ(decision.fit, BatchFit::kMember) << body << ": " << decision.reason;
            items.push_back(std::move(decision.item));
        }
        for (const BatchItem& item : items) {
            pointers.push_back(&item);
        }
    }
    std::string body() const { return batch_body(shape.format, pointers); }
    Result<BatchSplitter::Parts> split(std::string_view response, bool envelope = false) {
        shape.envelope = envelope;
        if (!remembers) history = {};
        return splitter.emplace(shape).split(pointers, response, history);
    }
    // Returns "status body" for each part of a call that got a 200, or "error: …".
    std::vector<std::string> parts(std::string_view response, bool envelope = false) {
        const auto result = split(response, envelope);
        if (!result) return {"whole: " + result.error().message};
        std::vector<std::string> out;
        for (const auto& part : result->parts) {
            out.push_back(part.error.empty()
                              ? std::to_string(part.status != 0 ? part.status : 200) + " " + part.joined()
                              : "error: " + part.error);
        }
        return out;
    }
    BatchShape shape;
    std::vector<BatchItem> items;
    std::vector<const BatchItem*> pointers;
    std::optional<BatchSplitter> splitter;

    // If false, each response is the first of its target.
    bool remembers = false;
    ResponseHistory history;
};

// --- admission --------------------------------------------------------------------------------------------

TEST(BatchAdmission, ItemIsExactlyOneJsonValue) {
    const std::string deep_enough = std::string(60, '[') + std::string(60, ']');
    const std::string too_deep = std::string(70, '[') + std::string(70, ']');
    const struct {
        std::string body;
        std::string reason;  // empty if admitted
    } rows[] = {
        {R"({"a":1})", ""},
        {R"(  [1, 2]  )", ""},
        {"7", ""},
        {R"("text")", ""},
        {"null", ""},
        {"18446744073709551615", ""},
        {"\"\xc3\xa9\"", ""},
        {deep_enough, ""},
        {"", "empty"},
        {"   ", "empty"},
        {"{", "not a single JSON value"},
        {R"({"a":1)", "not a single JSON value"},
        {R"({"a":1}})", "not a single JSON value"},
        {"1,2", "not a single JSON value"},
        {"1],[2", "not a single JSON value"},
        {R"({"a":1} {"b":2})", "not a single JSON value"},
        {R"({"a":1}x)", "not a single JSON value"},
        {"[1,]", "not a single JSON value"},
        {"nul", "not a single JSON value"},
        {"{'a':1}", "not a single JSON value"},
        {"\"line\nbreak\"", "not a single JSON value"},
        {std::string("{}\0", 3), "not a single JSON value"},
        {"\"\xff\"", "not UTF-8"},
        {"\"\xed\xa0\x80\"", "not UTF-8"},
        {"\xef\xbb\xbf{}", "byte order mark"},
        {too_deep, "nested too deeply"},
        {"18446744073709551616", ""},
        {"-100000000000000000000000", ""},
        {R"({"a":1e400,"b":[1E-9999,0.12345678901234567890123e+1000]})", ""},
        {R"("\ud800")", ""},  // lone surrogate, as from JavaScript
        {R"(["\udc00x","\\","\ud83d"])", ""},
        {"1.e400", "a number in it is malformed"},
        {"-", "a number in it is malformed"},
        {"0100000000000000000000000", "a number in it is malformed"},
        {"1e", "a number in it is malformed"},
        {R"("\ud80")", "not a single JSON value"},
        {R"("\ud8zz")", "not a single JSON value"},
        {R"("\ud800\x")", "not a single JSON value"},
    };
    for (const BatchFormat format : {kArray, kNdjson}) {
        BatchAdmission admission({format});
        for (const auto& row : rows) {
            SCOPED_TRACE(row.body);
            const auto decision = admission.decide(row.body);
            EXPECT_EQ(decision.fit, row.reason.empty() ? BatchFit::kMember : BatchFit::kRefused);
            EXPECT_THAT(decision.reason, HasSubstr(row.reason));
            if (row.reason.empty()) {
                EXPECT_EQ(decision.item.text, trim_json(row.body));
            }
        }
    }
}

TEST(BatchAdmission, ABodyMayBeNested64LevelsDeep) {
    const auto nested = [](std::size_t depth) {
        return R"({"jsonrpc":"2.0","method":"m","params":)" + std::string(depth - 1, '[') + "0" +
               std::string(depth - 1, ']') + "}";
    };
    for (const auto& [format, deeper] : {std::pair{kArray, BatchFit::kRefused},
                                         {kNdjson, BatchFit::kRefused},
                                         {kRpc, BatchFit::kBypass},
                                         {BatchFormat::kJsonField, BatchFit::kBypass}}) {
        BatchAdmission admission({.format = format, .items = "/params"});
        EXPECT_EQ(admission.decide(nested(64)).fit, BatchFit::kMember);
        EXPECT_EQ(admission.decide(nested(65)).fit, deeper);
    }
}

TEST(BatchAdmission, ItemSizeIsBounded) {
    BatchAdmission admission({kArray}, {.member_bytes_max = {100}});
    EXPECT_EQ(admission.decide('"' + std::string(98, 'x') + '"').fit, BatchFit::kMember);
    EXPECT_EQ(admission.decide('"' + std::string(99, 'x') + '"').fit, BatchFit::kRefused);
}

TEST(BatchAdmission, JsonRpcItemIsARequestAndAnyOtherBodyGoesAlone) {
    const struct {
        const char* body;
        BatchFit fit;
    } rows[] = {
        {R"({"jsonrpc":"2.0","method":"m","id":1})", BatchFit::kMember},
        {R"({"jsonrpc":"2.0","method":"m","params":[1],"id":"a"})", BatchFit::kMember},
        {R"({"jsonrpc":"2.0","method":"m","id":null})", BatchFit::kMember},
        {R"({"jsonrpc":"2.0","method":"m","id":1.5})", BatchFit::kMember},
        {R"({"jsonrpc":"2.0","method":"m"})", BatchFit::kMember},
        {R"([{"jsonrpc":"2.0","method":"m","id":1}])", BatchFit::kBypass},
        {"[]", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","id":9,"ID":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","\u0049d":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","Method":"n","id":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","id":1e400})", BatchFit::kMember},
        {"{", BatchFit::kBypass},
        {"", BatchFit::kBypass},
        {"7", BatchFit::kBypass},
        {R"({"method":"m","id":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"1.0","method":"m","id":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","id":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":7,"id":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","method":"n","id":1})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","id":{}})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","id":true})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","id":1,"id":2})", BatchFit::kBypass},
        {R"({"jsonrpc":"2.0","method":"m","id":1,"\u0069d":2})", BatchFit::kBypass},
    };
    BatchAdmission admission({kRpc});
    for (const auto& row : rows) {
        SCOPED_TRACE(row.body);
        const auto decision = admission.decide(row.body);
        EXPECT_EQ(decision.fit, row.fit);
        EXPECT_EQ(decision.reason, "");
    }
}

// --- the call ---------------------------------------------------------------------------------------------

TEST(BatchBody, ValuesAreTakenAsTheyWereWritten) {
    EXPECT_EQ(Call(kArray, {R"( {"a": 1.0e2} )", "7", R"("x")"}).body(), R"([{"a": 1.0e2},7,"x"])");
    EXPECT_EQ(Call(kArray, {"1"}).body(), "[1]");
    EXPECT_EQ(Call(kNdjson, {R"({"a": 1})", "7"}).body(), "{\"a\": 1}\n7\n");
    EXPECT_EQ(Call(kNdjson, {"{\"a\": 1,\r\n\"b\": \" x \"}"}).body(), "{\"a\":1,\"b\":\" x \"}\n");
}

TEST(BatchBody, JsonRpcIdsAreReplacedInPlace) {
    const Call call(kRpc, {R"({"jsonrpc":"2.0","method":"m","params":{"id":9},"id": 1 })",
                           R"({"\u0069d":"a\"b","jsonrpc":"2.0","method":"n"})",
                           R"({"jsonrpc":"2.0","method":"o"})", R"({"jsonrpc":"2.0","method":"p","id":1})"});
    EXPECT_EQ(call.body(), R"([{"jsonrpc":"2.0","method":"m","params":{"id":9},"id": 1 },)"
                           R"({"\u0069d":2,"jsonrpc":"2.0","method":"n"},)"
                           R"({"jsonrpc":"2.0","method":"o"},{"jsonrpc":"2.0","method":"p","id":4}])");
}

TEST(BatchBody, CallSizeStaysWithinTheItemEstimates) {
    std::vector<std::string> bodies(200, R"({"jsonrpc":"2.0","method":"m","id":1})");
    const Call call(kRpc, bodies);
    std::uint64_t bytes = 0;
    for (const BatchItem& item : call.items) {
        bytes += item.bytes_in_call(kRpc).value;
    }
    EXPECT_LE(call.body().size(), bytes);
}

// --- the response -----------------------------------------------------------------------------------------

TEST(BatchSplitter, ElementsMapToRequestsByIndex) {
    Call call(kArray, {"1", "2", "3"});
    EXPECT_THAT(call.parts(R"( [ {"a": [1, "]"]} , 2.50, "x,\"]" ] )"),
                ElementsAre(R"(200 {"a": [1, "]"]})", "200 2.50", R"(200 "x,\"]")"));
}

TEST(BatchSplitter, UnparsableValuesPassThroughUnchanged) {
    Call call(kArray, {"1", "2", "3"});
    EXPECT_THAT(call.parts(R"([{"total":18446744073709551616},1e400,"\ud800"])"),
                ElementsAre(R"(200 {"total":18446744073709551616})", "200 1e400", R"(200 "\ud800")"));
    Call enveloped(kArray, {"1"});
    const auto result = enveloped.split(
        R"([{"status":201,"headers":{"X-Face":"\ud83d\ude00"},"body":-1e-999999999999999999999}])", true);
    ASSERT_TRUE(result) << result.error();
    EXPECT_EQ(result->parts[0].joined(), "-1e-999999999999999999999");
    EXPECT_THAT(result->parts[0].fields, ElementsAre(Pair("X-Face", "\xf0\x9f\x98\x80")));
    Call rpc(kRpc, {R"({"jsonrpc":"2.0","method":"m","id":123456789012345678901234567890})"});
    EXPECT_THAT(rpc.parts(R"([{"id":1,"result":1e999}])"),
                ElementsAre(R"(200 {"id":123456789012345678901234567890,"result":1e999})"));
    EXPECT_THAT(rpc.parts(R"([{"id":1000000000000000000000000,"result":1}])"),
                ElementsAre(HasSubstr("no entry with its id")));
}

TEST(BatchSplitter, MismatchedArrayFailsTheCall) {
    Call call(kArray, {"1", "2"});
    EXPECT_THAT(call.parts("[1]"), ElementsAre(HasSubstr("whole: the batch response has 1 elements for 2")));
    EXPECT_THAT(call.parts("[1,2,3]"), ElementsAre(HasSubstr("3 elements for 2")));
    EXPECT_THAT(call.parts("[]"), ElementsAre(HasSubstr("0 elements")));
    EXPECT_THAT(call.parts("{}"), ElementsAre(HasSubstr("not an array")));
    EXPECT_THAT(call.parts("[1,2"), ElementsAre(HasSubstr("not a single JSON value")));
    EXPECT_THAT(call.parts("[1,2]]"), ElementsAre(HasSubstr("not a single JSON value")));
    EXPECT_THAT(call.parts(""), ElementsAre(HasSubstr("empty")));
    EXPECT_THAT(call.parts("<html>"), ElementsAre(HasSubstr("whole: ")));
    EXPECT_THAT(call.parts("[1,\"\xff\"]"), ElementsAre(HasSubstr("UTF-8")));
    BatchSplitter small({kArray}, {.response_bytes_max = {8}});
    EXPECT_TRUE(small.split(call.pointers, "[100,20]", call.history).ok());
    EXPECT_THAT(small.split(call.pointers, "[100,200]", call.history).error().message,
                HasSubstr("too large"));
}

TEST(BatchSplitter, RoutesKeepNoMemoryFromLargeBodies) {
    const std::string value = '"' + std::string(1'000'000, 'x') + '"';
    const ResourceCap cap(/*mebibytes=*/64);
    std::list<BatchAdmission> admissions;
    std::list<BatchSplitter> splitters;
    for (int route = 0; route < 16; ++route) {
        const BatchItem item = admissions.emplace_back(BatchShape{kArray}).decide(value).item;
        ResponseHistory history;
        const auto parts =
            splitters.emplace_back(BatchShape{kArray}).split(std::vector{&item}, '[' + value + ']', history);
        ASSERT_TRUE(parts.ok() && parts->parts.at(0).joined() == value) << route;
    }
}

// Delivering a part can start the client's next request, which is parsed before the other parts are read.
TEST(BatchSplitter, PartsStayValidWhileOtherBodiesAreParsed) {
    Call call(kArray, {"1", "2"});
    const auto parts = call.split("[10,20]");
    EXPECT_EQ(BatchAdmission({kArray}).decide("[77,77]").fit, BatchFit::kMember);
    EXPECT_THAT(call.parts("[30,40]"), ElementsAre("200 30", "200 40"));
    EXPECT_EQ(parts->parts.at(1).joined(), "20");
}

TEST(BatchSplitter, ABareRpcResponseServesOnlyAListOfOne) {
    const char* const request = R"({"jsonrpc":"2.0","method":"m","id":7})";
    const char* const refusal = R"({"id":null,"error":{"code":-32600}})";
    const auto fails = ElementsAre(HasSubstr("not an array"));
    EXPECT_THAT(Call(kRpc, {request}).parts(R"({"id":1,"result":2})"),
                ElementsAre(R"(200 {"id":7,"result":2})"));
    EXPECT_THAT(Call(kRpc, {request, request}).parts(R"({"id":1,"result":2})"), fails);
    EXPECT_THAT(Call(kRpc, {request}).parts(R"({"id":2,"error":{}})"), fails);
    EXPECT_THAT(Call(kRpc, {request, request}).parts(refusal), fails);
    const auto gets_refusal = ElementsAre("200 " + std::string(refusal));
    EXPECT_THAT(Call(kRpc, {request}).parts(refusal), gets_refusal);
    EXPECT_THAT(Call(kRpc, {R"({"jsonrpc":"2.0","method":"note"})"}).parts(refusal), gets_refusal);
}

TEST(BatchSplitter, AnRpcErrorWithoutAnIdGoesToTheOnlyMemberThatItFits) {
    const std::string request = R"({"jsonrpc":"2.0","method":"m","id":7})";
    const std::string note = R"({"jsonrpc":"2.0","method":"note"})";
    const std::string first = R"({"id":1,"result":1})";
    const std::string answered = R"(200 {"id":7,"result":1})";
    const auto missing = HasSubstr("no entry with its id");
    for (const std::string error : {R"({"id":null,"error":{"code":-32600}})", R"({"error":"no"})"}) {
        const std::string both = "[" + error + "," + first + "]";
        EXPECT_THAT(Call(kRpc, {request}).parts("[" + error + "]"), ElementsAre("200 " + error));
        EXPECT_THAT(Call(kRpc, {request, request}).parts(both), ElementsAre(answered, "200 " + error));
        EXPECT_THAT(Call(kRpc, {request, note}).parts(both), ElementsAre(answered, "200 " + error));
        EXPECT_THAT(Call(kRpc, {request}).parts(both), ElementsAre(answered));
        EXPECT_THAT(Call(kRpc, {request, request, request}).parts(both),
                    ElementsAre(answered, missing, missing));
        EXPECT_THAT(Call(kRpc, {request, request, note}).parts(both), ElementsAre(answered, missing, "204 "));
        for (const std::string& extra : {error, first, std::string(R"({"id":9,"result":1})")}) {
            EXPECT_THAT(Call(kRpc, {request, request}).parts("[" + extra + "," + both.substr(1)),
                        ElementsAre(testing::_, missing));
        }
    }
    EXPECT_THAT(Call(kRpc, {request}).parts(R"([{"id":null,"error":null,"result":1}])"),
                ElementsAre(missing));
}

TEST(BatchSplitter, LinesMapToRequestsByIndexAndABadLineFailsAlone) {
    Call call(kNdjson, {"1", "2", "3"});
    EXPECT_THAT(call.parts("{\"a\": 1}\r\n2\n 3 \n"), ElementsAre("200 {\"a\": 1}", "200 2", "200 3"));
    EXPECT_THAT(call.parts("1\n2\n3"), ElementsAre("200 1", "200 2", "200 3"));
    EXPECT_THAT(call.parts("1\noops\n3\n"), ElementsAre("200 1", HasSubstr("error: its line"), "200 3"));
    EXPECT_THAT(call.parts("\n2\n3\n"), ElementsAre(HasSubstr("it is empty"), "200 2", "200 3"));
    EXPECT_THAT(call.parts("1 2\n2\n3\n"), ElementsAre(HasSubstr("error: "), "200 2", "200 3"));
    EXPECT_THAT(call.parts("1\n2\n"), ElementsAre(HasSubstr("whole: the batch response has 2 lines for 3")));
    EXPECT_THAT(call.parts("1\n2\n3\n\n"), ElementsAre(HasSubstr("4 lines")));
    EXPECT_THAT(call.parts(""), ElementsAre(HasSubstr("0 lines")));
}

TEST(BatchSplitter, AnEnvelopeHasStatusHeadersAndBody) {
    Call call(kArray, {"1", "2", "3"});
    const auto result = call.split(R"([{"status":201,"headers":{"Location":"/7","Set-Cookie":["a=1","b=2"],
        "Content-Length":"9","connection":"X"},"body":{"id": 7}},{"status":404},{"body":null,"status":409}])",
                                   true);
    ASSERT_TRUE(result) << result.error();
    EXPECT_EQ(result->parts[0].status, 201);
    EXPECT_EQ(result->parts[0].joined(), R"({"id": 7})");
    EXPECT_THAT(result->parts[0].fields,
                ElementsAre(Pair("Location", "/7"), Pair("Set-Cookie", "a=1"), Pair("Set-Cookie", "b=2")));
    EXPECT_EQ(result->parts[1].status, 404);
    EXPECT_EQ(result->parts[1].joined(), "");
    EXPECT_EQ(result->parts[2].joined(), "null");
}

TEST(BatchSplitter, BadEnvelopeFailsOnlyItsItem) {
    for (const char* bad :
         {"7", "{}", R"({"status":"200"})", R"({"status":100})", R"({"status":1000})", R"({"status":200.5})",
          R"({"status":200,"status":500})", R"({"status":200,"body":1,"body":2})",
          R"({"status":200,"headers":[]})", R"({"status":200,"headers":{"a b":"c"}})",
          R"({"status":200,"headers":{"":"c"}})", R"({"status":200,"headers":{"a":"b\r\nc: d"}})",
          R"({"status":200,"headers":{"a":1}})", R"({"status":200,"headers":{"a":[["b"]]}})"}) {
        SCOPED_TRACE(bad);
        Call call(kArray, {"1", "2"});
        EXPECT_THAT(call.parts("[" + std::string(bad) + R"(,{"status":200}])", true),
                    ElementsAre(HasSubstr("error: its part of the batch response"), "200 "));
        Call lines(kNdjson, {"1"});
        EXPECT_THAT(lines.parts(bad, true), ElementsAre(HasSubstr("error: ")));
    }
}

TEST(BatchSplitter, JsonRpcResponsesAreMatchedByIdInAnyOrderAndIdsPutBack) {
    Call call(kRpc, {R"({"jsonrpc":"2.0","method":"m","id":"same"})",
                     R"({"jsonrpc":"2.0","method":"m","id":"same"})", R"({"jsonrpc":"2.0","method":"note"})",
                     R"({"jsonrpc":"2.0","method":"m","id":null})"});
    EXPECT_THAT(
        call.parts(R"([{"jsonrpc":"2.0","id":4,"result":{"id":1}},{"id": 2 ,"error":{"code":-1}},)"
                   R"({"result":1.0,"\u0069d":1}])"),
        ElementsAre(R"(200 {"result":1.0,"\u0069d":"same"})", R"(200 {"id": "same" ,"error":{"code":-1}})",
                    "204 ", R"(200 {"jsonrpc":"2.0","id":null,"result":{"id":1}})"));
}

TEST(BatchSplitter, JsonRpcResponsesThatCannotBeMatchedAreStrays) {
    Call call(kRpc, {R"({"jsonrpc":"2.0","method":"m","id":7})", R"({"jsonrpc":"2.0","method":"m","id":8})",
                     R"({"jsonrpc":"2.0","method":"note"})"});
    const char* const missing = "error: the batch response has no entry with its id";
    EXPECT_THAT(call.parts(R"([{"id":1,"result":1}])"),
                ElementsAre(R"(200 {"id":7,"result":1})", missing, "204 "));
    EXPECT_THAT(call.parts(R"([{"id":1,"result":1},{"id":1,"result":2},{"id":2,"result":3}])"),
                ElementsAre(HasSubstr("more than one"), R"(200 {"id":8,"result":3})", "204 "));
    for (const char* stray :
         {R"({"id":0})", R"({"id":3})", R"({"id":4})", R"({"id":"1"})", R"({"id":null})", R"({"id":1.0})",
          R"({"id":-1})", R"({})", "1", R"({"id":1,"id":2})", R"({"id":18446744073709551615})"}) {
        SCOPED_TRACE(stray);
        const auto result = call.split("[" + std::string(stray) + R"(,{"id":2,"result":3}])");
        ASSERT_TRUE(result);
        EXPECT_FALSE(result->parts[0].error.empty());
        EXPECT_EQ(result->parts[1].joined(), R"({"id":8,"result":3})");
    }
    EXPECT_THAT(call.parts(R"({"jsonrpc":"2.0","error":{"code":-32700},"id":null})"),
                ElementsAre(HasSubstr("whole: ")));
    EXPECT_THAT(call.parts(""), ElementsAre(HasSubstr("whole: ")));
}

TEST(BatchSplitter, NotificationsAloneNeedNoResponse) {
    Call call(kRpc, {R"({"jsonrpc":"2.0","method":"a"})", R"({"jsonrpc":"2.0","method":"b"})"});
    EXPECT_THAT(call.parts(""), ElementsAre("204 ", "204 "));
    EXPECT_THAT(call.parts("[]"), ElementsAre("204 ", "204 "));
    EXPECT_THAT(call.parts("oops"), ElementsAre(HasSubstr("whole: ")));
}

// --- lines ------------------------------------------------------------------------------------------------

TEST(BatchLines, ALineBreakIsAddedOnlyBetweenBodiesThatLackOne) {
    EXPECT_EQ(Call(BatchFormat::kLines, {"a", "b\n", "c\r\n", "d\ne"}).body(), "a\nb\nc\r\nd\ne\n");
    EXPECT_EQ(Call(BatchFormat::kLines, {"a"}).body(), "a");
}

TEST(BatchLines, OnlyAResponseWithoutABodyIsShared) {
    Call call(BatchFormat::kInflux, {"m v=1 1", "m v=1 2"});
    EXPECT_THAT(call.parts(""), ElementsAre("200 ", "200 "));
    EXPECT_THAT(call.parts("ok"), ElementsAre(HasSubstr("whole: the server accepted")));
}

// --- json-field -------------------------------------------------------------------------------------------

BatchShape field_shape(std::string renumber = "") {
    return {.format = BatchFormat::kJsonField,
            .items = "/in",
            .results = "/out",
            .renumber = std::move(renumber)};
}

TEST(BatchJsonField, ABodyWithoutOneArrayOfItemsGoesAlone) {
    BatchAdmission admission(field_shape());
    for (const char* body : {"", " ", "{", "[[1]]", "{}", R"({"in":5})", R"({"in":[]})", R"({"in":{"a":1}})",
                             R"({"in":null})", R"({"in":[NaN]})", R"({"in":[1],"in":[2]})",
                             R"({"in":[1],"\u0069n":[2]})", R"({"in":[1]}{"in":[2]})"}) {
        EXPECT_EQ(admission.decide(body).fit, BatchFit::kBypass) << body;
    }
    EXPECT_EQ(admission.decide(R"({"in":[1,[2,3],"]"]})").item.count, 3u);
}

TEST(BatchJsonField, TokenArrayOfOneTextIsNotTreatedAsItems) {
    BatchAdmission admission(field_shape("index"));
    EXPECT_EQ(admission.decide(R"({"in":[5,6,7]})").fit, BatchFit::kBypass);
    EXPECT_EQ(admission.decide(R"({"in":[[5,6],[7]]})").fit, BatchFit::kMember);
}

TEST(BatchJsonField, OtherFieldsCompareEqualIgnoringWhitespaceAndOrder) {
    BatchAdmission admission(field_shape());
    const auto rest = [&](std::string_view body) { return admission.decide(body).rest; };
    const std::string one = rest(R"({"model":"a b","in":[1],"p":{"k":1}})");
    EXPECT_EQ(rest(R"( { "p": { "k": 1 }, "in": [2, 3], "model": "a b" } )"), one);
    for (const char* other :
         {R"({"model":"ab","in":[1],"p":{"k":1}})", R"({"model":"a b","in":[1],"p":{"k":1.0}})",
          R"({"model":"a b","in":[1]})", R"({"Model":"a b","in":[1],"p":{"k":1}})"}) {
        EXPECT_NE(rest(other), one) << other;
    }
    EXPECT_NE(rest(R"({"in":[1],"m":1,"m":2})"), rest(R"({"in":[1],"m":2,"m":1})"));
    EXPECT_NE(rest(R"({"in":[1],"m":100000000000000000000001})"),
              rest(R"({"in":[1],"m":100000000000000000000002})"));
}

TEST(BatchJsonField, ItemsAndResultsPassByteForByte) {
    Call call(field_shape(),
              {R"( {"m":1, "in":[1.10] ,"n":2})", R"({"in":[ 18446744073709551616, "]" ],"n":2,"m":1})"});
    EXPECT_EQ(call.body(), R"( {"m":1, "in":[1.10, 18446744073709551616, "]" ] ,"n":2})");
    EXPECT_THAT(
        call.parts(
            R"({"usage": {"n": 3}, "model": "NaN", "out": [NaN, [-Infinity, 1e400], 0.10], "x": Infinity})"),
        ElementsAre(R"(200 {"model":"NaN","out":[NaN],"x":Infinity,"usage":{"n":0}})",
                    R"(200 {"model":"NaN","out":[[-Infinity, 1e400],0.10],"x":Infinity,"usage":{"n":3}})"));
    EXPECT_EQ(Call(field_shape(), {" {\"in\": [ 1 ]}\n"}).body(), " {\"in\": [ 1 ]}\n");
}

TEST(BatchJsonField, UsageIsDividedByTheSizeOfTheItemsAndAddsUp) {
    Call call(field_shape(), {R"({"in":"a"})", R"({"in":["bbbbbbb"]})"});
    EXPECT_EQ(call.body(), R"({"in":["a","bbbbbbb"]})");
    EXPECT_THAT(call.parts(R"({"usage":{"n":10,"d":{"cost":0.5,"x":null},"each":[3,7]},"out":[1,2]})"),
                ElementsAre(R"(200 {"out":[1],"usage":{"n":3,"d":{"cost":0.125,"x":null},"each":[]}})",
                            R"(200 {"out":[2],"usage":{"n":7,"d":{"cost":0.375,"x":null},"each":[]}})"));
}

TEST(BatchJsonField, PointersReachIntoNestedObjects) {
    const BatchShape shape{.format = BatchFormat::kJsonField, .items = "/frame/data", .results = "/a/0/b~1c"};
    Call call(shape,
              {R"({"frame":{"data":[[1]],"columns":["x"]}})", R"({"frame":{"data":[[2]],"columns":["x"]}})"});
    EXPECT_EQ(call.body(), R"({"frame":{"data":[[1],[2]],"columns":["x"]}})");
    EXPECT_THAT(call.parts(R"({"a":[{"b/c":[7,8],"usage":1}],"usage":2})"),
                ElementsAre(R"(200 {"a":[{"b/c":[7],"usage":1}],"usage":1})",
                            R"(200 {"a":[{"b/c":[8],"usage":1}],"usage":1})"));
    BatchAdmission admission(shape);
    EXPECT_NE(admission.decide(R"({"frame":{"data":[[1]],"columns":["x"]}})").rest,
              admission.decide(R"({"frame":{"data":[[1]],"columns":["y"]}})").rest);
}

TEST(BatchJsonField, TheEmptyPointerNamesAResponseThatIsAnArray) {
    Call call({.format = BatchFormat::kJsonField, .items = "/in"}, {R"({"in":[1]})", R"({"in":[2,3]})"});
    EXPECT_THAT(call.parts(" [ 1, {\"a\": [2]}, 3 ]\n"), ElementsAre("200 [1]", R"(200 [{"a": [2]},3])"));
    for (const char* response : {"", "[1,2]", "[1,2,3,4]", R"({"":[1,2,3]})"})
        EXPECT_THAT(call.parts(response), ElementsAre(HasSubstr("whole: "))) << response;
    call.shape.renumber = "i";
    EXPECT_THAT(call.parts(R"([{"i":2,"v":3},{"i":1,"v":2},{"i":0,"v":1}])"),
                ElementsAre(R"(200 [{"i":0,"v":1}])", R"(200 [{"i":0,"v":2},{"i":1,"v":3}])"));
}

TEST(BatchJsonField, MismatchedResponseFailsTheCall) {
    Call call(field_shape(), {R"({"in":[1]})", R"({"in":[2,3]})"});
    for (const char* response :
         {"", "[1,2,3]", "{}", R"({"out":[1,2]})", R"({"out":[1,2,3,4]})", R"({"out":{"a":1}})",
          R"({"out":[1,2,3],"out":[4,5,6]})", R"({"out":[1,2,3NaN]})", R"({"out":[1,2,3])"}) {
        EXPECT_THAT(call.parts(response), ElementsAre(HasSubstr("whole: "))) << response;
    }
}

// Returns whether the last response can be split. Each string lists the members beside a response's results.
bool splits_after(const std::vector<std::string>& responses) {
    Call call(field_shape(), {R"({"in":[1]})", R"({"in":[{"name":"item"}]})"});
    call.remembers = true;
    bool split = false;
    for (const std::string& members : responses)
        split = call.split(R"({"out":[1,2])" + std::string(members.empty() ? "" : ",") + members + "}").ok();
    return split;
}

TEST(BatchJsonField, AMemberThatMayQuoteAnItemMakesTheResponseUnsplittable) {
    const std::vector<std::string> rows[] = {
        {"", R"("errors":["a"])"},
        {"", R"("failed":1)"},
        {R"("errors":[])", R"("errors":["a"])"},
        {R"("errors":["a"])", R"("errors":["b"])"},
        {R"("errors":{})", R"("errors":{"a":true})"},
        {R"("error":null)", R"("error":"a")"},
        {R"("error":"")", R"("error":"a")"},
        {R"("note":"ok")", R"("note":"bad a")"},
        {R"("m":{"note":"bad a"})", R"("m":{"note":"bad b"})"},
        {R"("note":"a\nb")", R"("note":"a\nc")"},
        {R"("last":"other")", R"("last":"item")"},
        {R"("m":{"id":1})", R"("n":{"id":1})"},
        {R"("usage":{"n":1})", R"("usage":{"n":1,"cut":"a"})"},
        {R"("bad":"a")", "", R"("bad":"b")"},
        {"", R"("errors":["a"])", R"("errors":["a"])"},
    };
    for (const auto& responses : rows)
        EXPECT_FALSE(splits_after(responses)) << testing::PrintToString(responses);
}

TEST(BatchJsonField, IdsTimingsAndConstantsDoNotMakeAResponseUnsplittable) {
    const std::vector<std::string> rows[] = {
        {R"("id":"a-1","ms":1.5,"hit":true)", R"("hit":false,"ms":2,"id":"b-2")"},
        {R"("labels":["a"],"by":"our model")", R"("labels":["a"],"by":"our model")"},
        {R"("kind":"item")", R"("kind":"item")"},
        {R"("warnings":["a"])", ""},
        {"", R"("warnings":[],"error":null,"note":"","more":{})"},
        {R"("usage":{"n":1})", R"("usage":{"n":2,"cached":{"n":1},"each":[1,1]})"},
        {"", R"("errors":["a"])", ""},
    };
    for (const auto& responses : rows)
        EXPECT_TRUE(splits_after(responses)) << testing::PrintToString(responses);
}

TEST(BatchJsonField, TheArraysAroundTheResultsAreComparedToo) {
    Call call({.format = BatchFormat::kJsonField, .items = "/in", .results = "/a/0/out"}, {R"({"in":[1]})"});
    call.remembers = true;
    EXPECT_TRUE(call.split(R"({"a":[{"out":[1],"id":1}]})").ok());
    EXPECT_TRUE(call.split(R"({"a":[{"out":[2],"id":2}]})").ok());
    EXPECT_FALSE(call.split(R"({"a":[{"out":[2]},{"id":2}]})").ok());
}

TEST(BatchJsonField, AResponseWithMoreMembersThanCanBeRememberedIsUnsplittable) {
    std::string members = R"("0":1)";
    for (std::size_t i = 1; i < 128; ++i)
        members += ",\"" + std::to_string(i) + "\":1";
    EXPECT_TRUE(splits_after({members, members}));
    EXPECT_FALSE(splits_after({members + R"(,"last":1)"}));
}

TEST(BatchJsonField, RenumberMatchesResultsInAnyOrder) {
    Call call(field_shape("i"), {R"({"in":["a"]})", R"({"in":["b","c"]})"});
    EXPECT_THAT(call.parts(R"({"out":[{"v":"c","i":2},{"i":0,"v":"a"},{"v":{"i":9},"i": 1 }]})"),
                ElementsAre(R"(200 {"out":[{"i":0,"v":"a"}]})",
                            R"(200 {"out":[{"v":{"i":9},"i": 0 },{"v":"c","i":1}]})"));
    for (const std::string last : {R"({"i":1})", R"({"i":3})", R"({"i":-1})", R"({"i":"2"})", R"({"i":2.5})",
                                   "{}", "2", R"({"i":2,"i":2})", R"({"i":NaN})"}) {
        EXPECT_THAT(call.parts(R"({"out":[{"i":0},{"i":1},)" + last + "]}"),
                    ElementsAre(HasSubstr("not uniquely numbered")))
            << last;
    }
}

// Returns a random JSON value of any type, with whitespace, and with strings that look like JSON syntax.
std::string random_value(Random& random, int depth) {
    const std::string space(random.below(3), ' ');
    enum Type { kNull, kBoolean, kInteger, kFloat, kString, kContainer };
    const Type type = draw_case<Type>(random, {{kNull, 1},
                                               {kBoolean, 1},
                                               {kInteger, 1},
                                               {kFloat, 1},
                                               {kString, 1},
                                               {kContainer, depth > 4 ? 0U : 2U}});
    switch (type) {
        case kNull:
            return "null";
        case kBoolean:
            return random.below(2) == 0 ? "true" : "false";
        case kInteger:
            return std::to_string(random.next());
        case kFloat:
            return "-1.50e+3";
        case kString: {
            constexpr std::string_view kPieces[] = {"\\\"", "\\\\",    "]",        "}", ",",
                                                    ":",    "\\u005d", "\xc3\xa9", "a"};
            std::string text = "\"";
            for (std::uint64_t i = random.below(6); i > 0; --i) {
                text += kPieces[random.below(std::size(kPieces))];
            }
            return text + '"';
        }
        default: {
            const bool object = random.below(2) == 0;
            std::string text = object ? "{" : "[";
            for (std::uint64_t i = random.below(4), n = i; i > 0; --i) {
                if (i < n) text += ",";
                text += space;
                if (object) text += "\"k]\" :";
                text += random_value(random, depth + 1) + space;
            }
            return text + (object ? "}" : "]");
        }
    }
}

TEST(BatchSplitter, JoinAndSplitRoundTrip) {
    Random random{11};
    for (int round = 0; round < 2'000; ++round) {
        std::vector<std::string> values;
        for (std::uint64_t i = 1 + random.below(8); i > 0; --i) {
            values.push_back(random_value(random, 0));
        }
        for (const BatchFormat format : {kArray, kNdjson}) {
            Call call(format, values);
            const std::string body = call.body();
            const auto result = call.split(body);  // the service echoes the body
            ASSERT_TRUE(result) << body << ": " << result.error();
            for (std::size_t i = 0; i < values.size(); ++i) {
                ASSERT_EQ(result->parts[i].joined(), values[i]);
            }
        }
    }
}

}  // namespace
}  // namespace outrider::filters::batch_format_test
