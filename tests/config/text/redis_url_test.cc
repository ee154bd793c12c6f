// Tests the grammar of a Redis store's URL, and that its password is never shown.
#include "config/text/redis_url.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "tests/config/config_helpers.h"

namespace outrider::config::redis_url_test {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;
using testing::Not;

// A file whose only store, used by its only route, has this URL on line 15.
std::string in_redis(std::string_view url) {
    return file_with_route(
               "name = \"pay\"\ncluster = \"app\"\nidempotency = { store = \"s\", namespace = \"n\" }") +
           "[store.s]\nkind = \"redis\"\nurl = \"" + std::string(url) + "\"\n";
}

TEST(RedisUrl, AcceptsValidUrls) {
    constexpr bool kSentinel = true;
    constexpr bool kDirect = false;
    constexpr bool kTls = true;
    struct RightRow {
        const char* text;
        RedisUrl url;
    };
    const RightRow rows[] = {
        {"redis://h", {kDirect, {{"h", 6379}}, "", "", "", 0}},
        {"redis://h/", {kDirect, {{"h", 6379}}, "", "", "", 0}},
        {"redis://10.0.0.1:1/15", {kDirect, {{"10.0.0.1", 1}}, "", "", "", 15}},
        {"redis://[::1]", {kDirect, {{"::1", 6379}}, "", "", "", 0}},
        {"redis://[::1]:7/2147483647", {kDirect, {{"::1", 7}}, "", "", "", 2147483647}},
        {"redis://:pw@h", {kDirect, {{"h", 6379}}, "", "", "pw", 0}},
        {"redis://me:pw@h:1/2", {kDirect, {{"h", 1}}, "", "me", "pw", 2}},
        {"redis://me:a:b@h", {kDirect, {{"h", 6379}}, "", "me", "a:b", 0}},
        {"redis://m%40e:%2f%3F%25%c3%A4%20@h", {kDirect, {{"h", 6379}}, "", "m@e", "/?%\u00e4 ", 0}},
        {"redis://a,b:1", {kDirect, {{"a", 6379}, {"b", 1}}, "", "", "", 0}},
        {"rediss://:pw@h", {kDirect, {{"h", 6379}}, "", "", "pw", 0, kTls}},
        {"rediss-sentinel://a/m", {kSentinel, {{"a", 26379}}, "m", "", "", 0, kTls}},
        {"redis-sentinel://a/m", {kSentinel, {{"a", 26379}}, "m", "", "", 0}},
        {"redis-sentinel://:p@a:1,[::1],b/my-master/7",
         {kSentinel, {{"a", 1}, {"::1", 26379}, {"b", 26379}}, "my-master", "", "p", 7}},
    };
    for (const RightRow& row : rows) {
        const Result<RedisUrl> url = parse_redis_url(row.text);
        ASSERT_TRUE(url) << row.text << ": " << url.error();
        EXPECT_EQ(*url, row.url) << row.text;
        const Result<RedisUrl> again = parse_redis_url(to_string(*url, Secrets::kShow));
        ASSERT_TRUE(again) << again.error();
        EXPECT_EQ(*again, *url);
        EXPECT_TRUE(parse_redis_url(to_string(*url, Secrets::kHide))) << "what is shown is a URL too";
    }
    EXPECT_EQ(to_string(*parse_redis_url("redis://h"), Secrets::kShow), "redis://h:6379/0");
    EXPECT_EQ(to_string(*parse_redis_url("redis://me:p%40w@h"), Secrets::kShow), "redis://me:p%40w@h:6379/0");
    EXPECT_EQ(to_string(*parse_redis_url("redis://me:p%40w@h"), Secrets::kHide), "redis://me:***@h:6379/0");
    EXPECT_EQ(to_string(*parse_redis_url("redis-sentinel://:p@a,[::1]:1/m/2"), Secrets::kHide),
              "redis-sentinel://:***@a:26379,[::1]:1/m/2");
}

// The word "leak" appears wherever a password is, or might have been intended.
TEST(RedisUrl, ErrorsDoNotQuoteTheUrl) {
    const Row rows[] = {
        {"", "is not the URL of a Redis (redis://[user:password@]host[:6379][/db]"},
        {"leak", "is not the URL of a Redis"},
        {"leak@h", "is not the URL of a Redis"},
        {"http://:leak@h", "is not the URL of a Redis"},
        {"REDIS://:leak@h", "is not the URL of a Redis"},
        {"redisss://:leak@h", "is not the URL of a Redis"},
        {"rediss-cluster://:leak@h", "is not the URL of a Redis"},
        {"redis://", "the host is not an IPv4 address"},
        {"redis://:leak@", "the host is not"},
        {"redis://:leak", "the host is not"},
        {"redis://me:leak", "the host is not"},
        {"redis://me:leak/0", "the host is not"},
        {"redis://:leak@h:0", "the host is not"},
        {"redis://:leak@h:65536", "the host is not"},
        {"redis://:leak@h:", "the host is not"},
        {"redis://:leak@::1", "the host is not"},
        {"redis://:leak@[::1", "the host is not"},
        {"redis://:leak@10.0.0.256", "the host is not"},
        {"redis://:leak@a,", "the host of node 2 is not"},
        {"redis://:leak@a,a:6379", "node 2 is listed twice"},
        {"redis://leak@h", "there is a user without a password; write user:password@, or :password@"},
        {"redis://leak:@h", "the password before the '@' is empty"},
        {"redis://@h", "there is a user without a password"},
        {"redis://:le@leak@h",
         "before the last '@' has a character that must be percent-encoded in a user or password"},
        {"redis://:leak/leak@h", "percent-encoded"},
        {"redis://:leak?@h", "percent-encoded"},
        {"redis://:leak#@h", "percent-encoded"},
        {"redis://:leak%@h", "has a '%' without two hexadecimal digits"},
        {"redis://:leak%2@h", "has a '%' without two hexadecimal digits"},
        {"redis://:leak%zz@h", "has a '%' without two hexadecimal digits"},
        {"redis://leak%4:x@h", "has a '%' without two hexadecimal digits"},
        {"redis://:leak%00@h", "has a control character"},
        {"redis://:leak%0a@h", "has a control character"},
        {"redis://:le ak@h", "the URL has a character that must be percent-encoded (a space is %20)"},
        {"redis://:leak\u00e4@h", "percent-encoded"},
        {"redis://:leak@h/x", "the database at the end of the URL is not a number from 0 to 2147483647"},
        {"redis://:leak@h/-1", "the database"},
        {"redis://:leak@h/2147483648", "the database"},
        {"redis://:leak@h/0/1", "the database"},
        {"redis://:leak@h/0?timeout=1s", "the URL contains '?' or '#'"},
        {"redis://:leak@h#0", "the URL contains '?' or '#'"},
        {"redis-sentinel://:leak@a", "the Sentinel master name is missing or invalid"},
        {"redis-sentinel://:leak@a/", "the Sentinel master name"},
        {"redis-sentinel://:leak@a/m m", "percent-encoded"},
        {"redis-sentinel://:leak@a/m/", "the database"},
        {"redis-sentinel://:leak@a/m/x", "the database"},
        {"redis-sentinel://:leak@a,/m", "the host of sentinel 2 is not"},
        {"redis-sentinel://:leak@,a/m", "the host of sentinel 1 is not"},
        {"redis-sentinel://:leak@a,b,a:26379/m", "sentinel 3 is listed twice"},
        {"redis://:leak@" + std::string(4096, 'h'), "the URL is longer than 4 KiB"},
    };
    for (const Row& row : rows) {
        const Result<RedisUrl> url = parse_redis_url(row.lines);
        ASSERT_FALSE(url) << row.lines;
        EXPECT_THAT(url.error().message, HasSubstr(row.expected)) << row.lines;
        EXPECT_THAT(url.error().message, Not(HasSubstr("leak"))) << row.lines;
        const std::vector<std::string> lines = lines_of(parse_text(in_redis(row.lines)));
        // A value that does not look like a Redis URL may have been meant for another kind of store.
        const std::string expected = row.lines.starts_with("redis")
                                         ? url.error().message
                                         : "expected a URL that starts with postgres://, redis://";
        ASSERT_THAT(lines, ElementsAre(HasSubstr("f.toml:15:7: store.s.url: " + expected))) << row.lines;
        EXPECT_THAT(lines[0], Not(HasSubstr("leak")));
    }
    std::string many = "redis-sentinel://s0";
    for (int i = 1; i < 16; ++i)
        many += ",s" + std::to_string(i);
    EXPECT_TRUE(parse_redis_url(many + "/m"));
    EXPECT_THAT(parse_redis_url(many + ",s16/m").error().message,
                HasSubstr("there are more than 16 sentinels"));
}

TEST(RedisUrl, DecidesWhichKeysOfTheConnectionApply) {
    const auto errors = [](const char* url, const std::string& line) {
        return lines_of(parse_text(in_redis(url) + line + "\n"));
    };
    for (const char* line : {"ca = \"/ca.crt\"", "server_name = \"cache.example\""}) {
        EXPECT_THAT(errors("redis://h", line), ElementsAre(HasSubstr("needs a rediss://")));
        EXPECT_THAT(errors("rediss://h", line), ElementsAre());
    }
    EXPECT_THAT(errors("rediss://h", "server_name = \"spiffe://shop.test/cache\""),
                ElementsAre(HasSubstr("must be a DNS name or an IP address")));
    const std::string password = "sentinel_password = \"leak\"\n";
    EXPECT_THAT(errors("redis://h", password), ElementsAre(HasSubstr("needs a redis-sentinel://")));
    const LoadResult result = parse_text(in_redis("redis-sentinel://h/m") + password);
    ASSERT_TRUE(result.settings);
    EXPECT_THAT(to_toml(*result.settings), Not(HasSubstr("leak")));
}

TEST(RedisUrl, APasswordFromTheEnvironmentIsShownNowhere) {
    const std::string text = in_redis("redis://me:${PW}@h");
    const LoadResult result = parse_text(text, {{"PW", "leak"}});
    ASSERT_TRUE(result.settings) << testing::PrintToString(lines_of(result));
    EXPECT_EQ(result.settings->stores[0].url.password, "leak");
    EXPECT_THAT(to_toml(*result.settings), Not(HasSubstr("leak")));
    EXPECT_THAT(to_toml(*result.settings), HasSubstr("url = \"redis://me:***@h:6379/0\"\n"));
    EXPECT_THAT(to_toml(*result.settings, Secrets::kShow), HasSubstr("url = \"redis://me:leak@h:6379/0\"\n"));
    for (const char* password : {"le@ak", "le/ak", "leak%", "le ak", "leak\nx", "leak%\n"}) {
        const LoadResult wrong = parse_text(text, {{"PW", password}});
        ASSERT_FALSE(wrong.settings) << password;
        for (const std::string& line : lines_of(wrong)) {
            EXPECT_THAT(line, Not(HasSubstr("leak"))) << password;
            EXPECT_THAT(line, Not(HasSubstr("ak@"))) << password;
        }
    }
    EXPECT_THAT(lines_of(parse_text(text)), ElementsAre(HasSubstr("environment variable PW is not set")));
}

TEST(RedisUrl, IgnoresTrailingNewline) {
    const RedisUrl bare = parse_redis_url("redis://me:sesame@h").value();
    EXPECT_EQ(parse_redis_url("redis://me:sesame@h\n").value(), bare);
    EXPECT_EQ(parse_redis_url("redis://me:sesame\n@h").value(), bare);
}

}  // namespace
}  // namespace outrider::config::redis_url_test
