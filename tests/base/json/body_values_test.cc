#include "base/json/body_values.h"

#include <string>
#include <string_view>
#include <thread>

#include <gtest/gtest.h>
#include <malloc.h>

#include "base/json/reader.h"
#include "tests/base/resource_cap.h"

namespace outrider::body_values_test {
namespace {

using enum BodyValue::Kind;

BodyValue at(std::string_view pointer, const EncodedBody& body) {
    return read_body_values(body, {&pointer, 1}).at(0);
}
BodyValue found(std::string text) {
    return {kFound, std::move(text)};
}

TEST(BodyValues, FollowTheExamplesOfRfc6901) {
    const EncodedBody body{R"({"foo": ["bar", "baz"], "": 0, "a/b": 1, "c%d": 2, "e^f": 3, "g|h": 4,
                               "i\\j": 5, "k\"l": 6, " ": 7, "m~n": 8, "~1": 9, "0": {"1": 10}})"};
    int expected = 0;
    for (const char* pointer :
         {"/", "/a~1b", "/c%d", "/e^f", "/g|h", "/i\\j", "/k\"l", "/ ", "/m~0n", "/~01", "/0/1"})
        EXPECT_EQ(at(pointer, body), found(std::to_string(expected++))) << pointer;
    EXPECT_EQ(at("/foo/0", body), found("bar"));
    EXPECT_EQ(at("/foo/1", body), found("baz"));
    for (const char* pointer : {"/foo/2", "/foo/-", "/foo/01", "/foo/", "/foo/0/0", "/FOO/0", "/a/b"})
        EXPECT_EQ(at(pointer, body).kind, kAbsent) << pointer;
}

TEST(BodyValues, AStringLosesItsEscapesAndANumberKeepsItsSpelling) {
    EXPECT_EQ(at("/id", {R"({"\u0069d": "\u0061\/\ud83d\ude00"})"}), found("a/\xf0\x9f\x98\x80"));
    for (const std::string number :
         {"42", "-1.50", "1e999", "9007199254740993", "123456789012345678901234567890"})
        EXPECT_EQ(at("/id", {" {\"id\" : " + number + "\n} "}), found(number));
}

TEST(BodyValues, OddValuesElsewhereDoNotHideTheKey) {
    EXPECT_EQ(at("/id", {R"({"a": "\ud83d", "a": 1e999, "b": {"id": "}"}, "id": "x"})"}), found("x"));
    EXPECT_EQ(at("/id", {"\xef\xbb\xbf{\"id\":1}"}), found("1"));
}

TEST(BodyValues, AKeyIsFoundBehindValuesOfAnyLength) {
    for (std::size_t length = 0; length < 140; ++length) {
        const std::string text = '"' + std::string(length, 'x') + R"(\\\"]}\\")";
        const std::string body = "{\"a\":" + text + ",\"b\":[{" + text + ":[]}," + text + "],\"id\":1.50}";
        EXPECT_EQ(at("/id", {body}), found("1.50")) << body;
    }
}

TEST(BodyValues, AnAmbiguousValueIsMalformed) {
    for (const char* body :
         {R"({"a": {"id": 1, "id": 2}})", R"({"a": {"id": 1, "i\u0064": 2}})", R"({"a": {"id": 1}, "a": {}})",
          R"({"a": {"id": null, "id": 1}})", R"({"a": {"id": "\ud83d"}})"})
        EXPECT_EQ(at("/a/id", {body}).kind, kMalformed) << body;
}

TEST(BodyValues, OnlyAStringOrANumberInValidJsonIsAValue) {
    for (const char* body : {"", "{}", "[]", "1", R"({"id": null})"})
        EXPECT_EQ(at("/id", {body}).kind, kAbsent) << body;
    for (const char* body : {" ", "id=1", R"({"id": 1)", R"({"id": 1} {"id": 2})", R"({"id": 01})",
                             "{\"id\": \"\xff\"}", R"({"id": true})", R"({"id": {}})", R"({"id": [1]})"})
        EXPECT_EQ(at("/id", {body}).kind, kUnreadable) << body;
}

TEST(BodyValues, DepthIsBounded) {
    const auto nested = [](std::size_t depth) {
        return R"({"id": 1, "a": )" + std::string(depth - 1, '[') + "0" + std::string(depth - 1, ']') + "}";
    };
    const ResourceCap cap(16);
    EXPECT_EQ(at("/id", {nested(1024)}), found("1"));
    EXPECT_EQ(at("/id", {nested(1025)}).kind, kUnreadable);
    EXPECT_EQ(at("/id", {nested(100'000)}).text,
              "cannot be read, because the body is not JSON (it is nested too deeply)");
}

TEST(BodyValues, AThreadKeepsAtMost2MiBForParsing) {
    const auto allocated = [] { return ::mallinfo2().uordblks + ::mallinfo2().hblkhd; };
    // A new thread has no buffers from earlier tests.
    std::thread([&] {
        const std::size_t before = allocated();
        for (const std::size_t size : {JsonReader::kKeptTextMax, 2 * JsonReader::kKeptTextMax}) {
            EXPECT_EQ(at("/0", {"[" + repeated("1,", size / 2 - 2) + "1]"}), found("1"));
            EXPECT_LE(allocated(), before + (2 << 20)) << size;
        }
    }).join();
}

TEST(BodyValues, AFormHoldsItsJsonInTheFieldPayload) {
    constexpr std::string_view kForm = "Application/x-www-form-urlencoded; charset=utf-8";
    EXPECT_EQ(at("/id", {"a=1&payload=%7B%22id%22%3A+%22a+%2B%22%7D", kForm}), found("a +"));
    EXPECT_EQ(at("/id", {R"({"id": "a+%41&payload=1"})", kForm}), found("a+%41&payload=1"));
    EXPECT_EQ(at("/id", {R"(payload={"id":1}&p%61yload={"id":2})", kForm}).kind, kMalformed);
    EXPECT_EQ(at("/id", {"id=1", kForm}).kind, kUnreadable);
}

TEST(BodyValues, ACompressedBodyIsNotRead) {
    EXPECT_EQ(at("/id", {R"({"id": 1})", "", "gzip"}).text, "cannot be read, because the body is compressed");
    EXPECT_EQ(at("/id", {R"({"id": 1})", "", "identity"}), found("1"));
}

TEST(BodyValues, ManySmallValuesNeedMoreMemoryThanOneLargeValue) {
    EXPECT_GT(memory_to_read("[1,1,1,1,1,1,1,1,1]"), 4 * memory_to_read("\"11111111111111111\""));
}

}  // namespace
}  // namespace outrider::body_values_test
