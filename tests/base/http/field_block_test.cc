// FieldBlock gives the HTTP/1.1 parser a head whose lines are already located. These tests compare the result
// with that of parsing the same bytes as text.
#include "base/http2/field_block.h"

#include <tuple>

#include <gtest/gtest.h>

#include "base/http2/request_rules.h"
#include "base/random.h"

namespace outrider::http2::field_block_test {
namespace {

using Fields = std::vector<std::pair<std::string, std::string>>;

std::string one_of(Random& random, std::initializer_list<const char*> texts) {
    return texts.begin()[random.below(texts.size())];
}

std::string with_any_byte(Random& random, std::string text) {
    if (random.below(12) == 0)
        text.insert(random.below(text.size() + 1), 1, static_cast<char>(random.below(256)));
    return text;
}

Fields random_request(Random& random) {
    Fields fields = {{":method", with_any_byte(random, one_of(random, {"GET", "POST", "OPTIONS", "get"}))},
                     {":scheme", "http"},
                     {":authority", with_any_byte(random, "a.example:80")},
                     {":path", with_any_byte(random, one_of(random, {"/", "/a?b=c", "*"}))}};
    for (std::uint64_t left = random.below(5); left > 0; --left) {
        fields.emplace_back(
            with_any_byte(random, one_of(random, {"x-a", "x_forwarded_for", "content-length", "cookie",
                                                  "expect", "te", "trailer", "host"})),
            with_any_byte(random, one_of(random, {"", "0", "12", "trailers", "100-continue", "a b"})));
    }
    return fields;
}

auto meaning_of(const http::RequestHead& head) {
    std::vector<std::tuple<std::string, std::string, http::FieldId, bool>> fields;
    for (const http::FieldRef& field : head.all())
        fields.emplace_back(head.name(field), head.value(field), field.id, field.dropped);
    return std::tuple(fields, std::string(head.method_text()), std::string(head.path_and_query()),
                      std::string(head.authority()), head.content_length, head.framing,
                      head.expects_continue);
}

TEST(FieldBlock, AnAcceptedRequestMeansTheSameAsItsText) {
    const http::ParserLimits limits;
    Random random(1);
    int accepted = 0;
    for (int round = 0; round < 5000; ++round) {
        RequestRules rules;
        FieldBlock block;
        const auto add = [&](const auto& field) {
            return rules.add_field(field.first, field.second) && block.add(field.first, field.second, limits);
        };
        http::ParserScratch split;
        if (!std::ranges::all_of(random_request(random), add) || !rules.end_block(/*last=*/false) ||
            block.to_request(/*more=*/true, limits, /*any_grpc_authority=*/false, split))
            continue;

        ++accepted;
        const std::string_view text(split.request.bytes, split.request.bytes_size);
        http::ParserScratch parsed;
        http::Http1Parser parser(http::Http1Parser::Side::kRequest, limits, parsed);
        const http::Step step = parser.step(text);
        ASSERT_EQ(step.kind, http::Step::Kind::kHead) << text;
        ASSERT_EQ(step.consumed, text.size()) << text;
        ASSERT_EQ(meaning_of(split.request), meaning_of(parsed.request)) << text;
    }
    EXPECT_GT(accepted, 1000);
}

TEST(FieldBlock, ANameAbove8KiBIsTooLargeAsInHttp1) {
    const auto status_with_name = [](std::size_t size) {
        const http::ParserLimits limits{.head_bytes_max = 1 << 20};
        FieldBlock block;
        for (const auto& [name, value] :
             Fields{{":method", "GET"}, {":path", "/"}, {":authority", "a"}, {std::string(size, 'x'), "1"}})
            block.add(name, value, limits);
        http::ParserScratch scratch;
        const auto bad = block.to_request(/*more=*/false, limits, /*any_grpc_authority=*/false, scratch);
        return bad ? bad->status : 200;
    };
    EXPECT_EQ(status_with_name(8192), 200);
    EXPECT_EQ(status_with_name(8193), 431);
    EXPECT_EQ(status_with_name(65'537), 431);
}

}  // namespace
}  // namespace outrider::http2::field_block_test
