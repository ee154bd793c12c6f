// Tests that a request with too many items is refused before it is built, in both encodings.
#include <gmock/gmock.h>

#include "control/api/requests.h"
#include "tests/base/resource_cap.h"

namespace outrider::api::limits_test {
namespace {

using namespace std::string_view_literals;
using testing::AllOf;
using testing::HasSubstr;

constexpr const char* kInvalidArgument = R"("code":3)";
constexpr const char* kTooLarge = "etcdserver: request is too large";

// Returns the body of the refusal, or "parsed".
std::string json_outcome(Call call, std::string_view body, Encoding encoding = Encoding::kJson) {
    const auto parsed = parse_request(call, body, encoding);
    const auto* refusal = std::get_if<HttpResponse>(&parsed);
    return refusal != nullptr ? refusal->body : "parsed";
}

std::string grpc_outcome(Call call, std::string_view message) {
    std::string body;
    grpc::append_message(body, message);
    return json_outcome(call, body, Encoding::kGrpc);
}

// Encodes a field that has a length.
std::string field(char tag, const std::string& content) {
    std::string out(1, tag);
    std::size_t size = content.size();
    for (; size >= 128; size >>= 7)
        out += static_cast<char>(size | 128);
    return out + static_cast<char>(size) + content;
}

TEST(RequestLimits, JsonWithTooManyItemsIsRefusedCheaply) {
    const std::string empty_objects = repeated("{},", 1'300'000) + "{}";
    const ResourceCap cap(48);
    for (const char* list : {"success", "compare", "unknown"}) {
        EXPECT_THAT(json_outcome(Call::kTxn, "{\"" + std::string(list) + "\":[" + empty_objects + "]}"),
                    HasSubstr(kTooLarge));
    }
    EXPECT_THAT(
        json_outcome(Call::kMemberAdd, R"({"peerURLs":[)" + repeated(R"("",)", 1'300'000) + R"(""]})"),
        HasSubstr(kTooLarge));
    EXPECT_THAT(json_outcome(Call::kPut, "{" + repeated(R"("a":0,)", 600'000) + R"("a":0})"),
                HasSubstr(kTooLarge));
}

TEST(RequestLimits, GrpcWithTooManyItemsIsRefusedCheaply) {
    constexpr std::size_t kCount = 1'000'000;
    const std::string operations = repeated("\x12\x00"sv, kCount);
    const ResourceCap cap(32);
    EXPECT_THAT(grpc_outcome(Call::kTxn, operations), HasSubstr(kTooLarge));
    EXPECT_THAT(grpc_outcome(Call::kTxn, field('\x12', field('\x22', operations))), HasSubstr(kTooLarge))
        << "in a nested transaction";
    EXPECT_THAT(grpc_outcome(Call::kPut, repeated("\x7a\x00"sv, kCount)), HasSubstr(kTooLarge))
        << "unknown fields";
    EXPECT_THAT(grpc_outcome(Call::kPut, repeated("\x08\x00"sv, kCount)), HasSubstr(kTooLarge))
        << "a field of the wrong type";
    EXPECT_THAT(grpc_outcome(Call::kPut, "\x7b" + field('\x0a', "k") + operations + "\x7c"),
                HasSubstr(kTooLarge))
        << "in a group";
    EXPECT_THAT(grpc_outcome(Call::kWatch, field('\x0a', field('\x2a', std::string(kCount, '\0')))),
                HasSubstr(kTooLarge))
        << "a packed list";
}

TEST(RequestLimits, TheLimitCountsOperationsAndNotTheirFields) {
    const std::string put = field('\x12', field('\x12', field('\x0a', "k") + field('\x12', "v")));
    const ResourceCap cap(96);
    EXPECT_EQ(grpc_outcome(Call::kTxn, repeated(put, kRequestItemsMax)), "parsed");
    EXPECT_THAT(grpc_outcome(Call::kTxn, repeated(put, kRequestItemsMax + 1)), HasSubstr(kTooLarge));
}

TEST(RequestLimits, JsonAtTheLimitIsParsedInBoundedMemory) {
    const auto operations = [](std::size_t count) {
        return R"({"success":[)" + repeated("{},", count - 1) + "{}]}";
    };
    const ResourceCap cap(96);
    EXPECT_EQ(json_outcome(Call::kTxn, operations(kRequestItemsMax)), "parsed");
    EXPECT_THAT(json_outcome(Call::kTxn, operations(kRequestItemsMax + 1)), HasSubstr(kTooLarge));
}

TEST(RequestLimits, ARequestMayHave4MiBAsSent) {
    constexpr std::size_t kBytes = 4 << 20;
    const std::string json = R"({"key":"YQ=="})";
    EXPECT_EQ(json_outcome(Call::kPut, json + std::string(kBytes - json.size(), ' ')), "parsed");
    EXPECT_THAT(json_outcome(Call::kPut, json + std::string(kBytes - json.size() + 1, ' ')),
                AllOf(HasSubstr("size limit"), HasSubstr(kInvalidArgument)));

    // The field's tag and length take five bytes.
    EXPECT_EQ(grpc_outcome(Call::kPut, field('\x12', std::string(kBytes - 5, 'v'))), "parsed");
    EXPECT_THAT(grpc_outcome(Call::kPut, field('\x12', std::string(kBytes - 4, 'v'))),
                AllOf(HasSubstr("size limit"), HasSubstr(kInvalidArgument)));
}

TEST(RequestLimits, ARequestMayBeNested64LevelsDeep) {
    const auto json = [](std::size_t depth) {
        return repeated(R"({"unknown":)", depth) + "0" + std::string(depth, '}');
    };
    EXPECT_EQ(json_outcome(Call::kPut, json(64)), "parsed");
    EXPECT_THAT(json_outcome(Call::kPut, json(65)),
                AllOf(HasSubstr("too deep"), HasSubstr(kInvalidArgument)));

    // Transactions and their operations alternate.
    const auto grpc = [](std::size_t depth) {
        std::string message;
        for (; depth > 0; --depth)
            message = field(depth % 2 == 1 ? '\x12' : '\x22', message);
        return message;
    };
    EXPECT_EQ(grpc_outcome(Call::kTxn, grpc(64)), "parsed");
    EXPECT_THAT(grpc_outcome(Call::kTxn, grpc(65)), HasSubstr(kInvalidArgument));
}

TEST(Requests, LineBreaksAreRemovedOnlyFromBase64) {
    const auto put = parse_request(Call::kPut, R"({"x":1,"key":"YW\r\nJj\u000a"})");
    EXPECT_EQ(std::get<store::PutRequest>(std::get<Request>(put)).key, "abc");
    const auto login = parse_request(Call::kAuthenticate, R"({"x":1,"password":"a\nb"})");
    EXPECT_EQ(std::get<Authenticate>(std::get<Request>(login)).password, "a\nb");
}

}  // namespace
}  // namespace outrider::api::limits_test
