#include "filters/collapse/collapse_policy.h"

#include <set>
#include <string>
#include <vector>

#include <gtest/gtest.h>

namespace outrider::policy::collapse_test {
namespace {

const std::vector<std::string> kVary = {"accept", "authorization"};

std::optional<std::string> key_of(std::string_view method, std::string_view host, std::string_view target,
                                  const std::vector<FieldView>& fields, bool body = false,
                                  const std::vector<std::string>& vary = kVary) {
    return collapse_key({.method = method,
                         .scheme = "http",
                         .host = host,
                         .target = target,
                         .has_body = body,
                         .fields = fields},
                        vary, 1024);
}
std::optional<std::string> get(const std::vector<FieldView>& fields,
                               const std::vector<std::string>& vary = kVary) {
    return key_of("GET", "a", "/", fields, false, vary);
}

// --- who takes part ---------------------------------------------------------------------------------------

TEST(CollapseKey, OnlyGetAndHeadWithoutABodyTakePart) {
    EXPECT_TRUE(key_of("GET", "a", "/", {}));
    EXPECT_TRUE(key_of("HEAD", "a", "/", {}));
    for (const char* method : {"POST", "PUT", "DELETE", "OPTIONS", "TRACE", "PATCH", "get", ""}) {
        EXPECT_FALSE(key_of(method, "a", "/", {})) << method;
    }
    EXPECT_FALSE(key_of("GET", "a", "/", {}, true));
}

TEST(CollapseKey, ARequestForItselfAloneStaysApart) {
    const FieldView apart[] = {{"Range", "bytes=0-1"},
                               {"if-range", "\"x\""},
                               {"If-Match", "\"x\""},
                               {"If-None-Match", "\"x\""},
                               {"If-Modified-Since", "Tue, 15 Nov 1994 12:45:26 GMT"},
                               {"If-Unmodified-Since", "Tue, 15 Nov 1994 12:45:26 GMT"},
                               {"Authorization", "Basic eA==", true},
                               {"X-Api-Key", "1", true},
                               {"Cache-Control", "max-stale, no-cache"},
                               {"Cache-Control", "No-Store"},
                               {"Cache-Control", "max-age=0"},
                               {"Pragma", "no-cache"},
                               {"Expect", "100-continue"},
                               {"Upgrade", "websocket"}};
    for (const FieldView& field : apart) {
        EXPECT_FALSE(get({field}, {})) << field.name << ": " << field.value;
    }
    for (const FieldView& field : {FieldView{"Cache-Control", "max-age=60"}, FieldView{"Accept", "*/*"},
                                   FieldView{"X-No-Cache", "no-cache"}}) {
        EXPECT_TRUE(get({field}, {})) << field.name;
    }
}

TEST(CollapseKey, VaryTakesInWhatOtherwiseStaysApartButNotARange) {
    EXPECT_TRUE(get({{"Authorization", "Basic eA==", true}}, {"authorization"}));
    EXPECT_TRUE(get({{"Cookie", "a=b", true}}, {"Cookie"}));
    EXPECT_TRUE(get({{"If-None-Match", "\"x\""}}, {"if-none-match"}));
    EXPECT_FALSE(get({{"Range", "bytes=0-1"}}, {"range"}));
    EXPECT_FALSE(get({{"Cache-Control", "no-cache"}}, {"cache-control"}));
}

TEST(CollapseKey, KeysAreEqualExactlyForEqualRequests) {
    const std::vector<FieldView> none;
    EXPECT_EQ(key_of("GET", "A.example", "/x", none), key_of("GET", "a.EXAMPLE", "/x", none));
    EXPECT_EQ(get({{"Accept", "a"}, {"X-Other", "1"}}), get({{"X-Other", "2"}, {"accept", " a "}}));
    std::set<std::string> keys;
    const auto add = [&](const std::optional<std::string>& key) {
        ASSERT_TRUE(key);
        EXPECT_TRUE(keys.insert(*key).second) << *key;
    };
    add(key_of("GET", "a", "/", none));
    add(key_of("HEAD", "a", "/", none));
    add(key_of("GET", "b", "/", none));
    add(key_of("GET", "a", "/?", none));
    add(key_of("GET", "a", "/A", none));
    add(key_of("GET", "a", "/a", none));
    add(get({{"Accept", "x"}}));
    add(get({{"Accept", ""}}));
    add(get({{"Accept", "x, y"}}));
    add(get({{"Accept", "x"}, {"Accept", "y"}}));
    add(get({{"Accept", "y"}, {"Accept", "x"}}));
    add(get({{"Authorization", "x"}}));
    add(get({{"Accept", "x1:y"}}));
    add(key_of("GET", "a/", "", none));
}

TEST(CollapseKey, AKeyIsBounded) {
    EXPECT_TRUE(key_of("GET", "a", std::string(900, 'x'), {}));
    EXPECT_FALSE(key_of("GET", "a", std::string(1024, 'x'), {}));
    const std::string value(1024, 'x');
    EXPECT_FALSE(get({{"Accept", value}}));
    EXPECT_TRUE(get({{"X-Other", value}}));
}

// --- what is shared ---------------------------------------------------------------------------------------

TEST(CollapseResponse, PrivateResponsesAreNotShared) {
    const struct {
        int status;
        std::vector<FieldView> fields;
        NotShared why;
    } rows[] = {
        {200, {}, NotShared::kNone},
        {200, {{"Cache-Control", "max-age=60, public"}, {"Vary", "Accept"}}, NotShared::kNone},
        {200, {{"Vary", "ACCEPT, Authorization"}}, NotShared::kNone},
        {404, {}, NotShared::kNone},
        {503, {}, NotShared::kNone},
        {302, {}, NotShared::kNone},
        {206, {}, NotShared::kStatus},
        {304, {}, NotShared::kStatus},
        {412, {}, NotShared::kStatus},
        {401, {}, NotShared::kStatus},
        {407, {}, NotShared::kStatus},
        {421, {}, NotShared::kStatus},
        {101, {}, NotShared::kStatus},
        {200, {{"cache-control", "Private"}}, NotShared::kCacheControl},
        {200, {{"Cache-Control", "max-age=60"}, {"Cache-Control", "no-store"}}, NotShared::kCacheControl},
        {200, {{"Cache-Control", "private=\"Set-Cookie, X\", max-age=60"}}, NotShared::kCacheControl},
        {200, {{"Cache-Control", "no-cache"}}, NotShared::kCacheControl},
        {200, {{"Set-Cookie", "a=b"}}, NotShared::kSetCookie},
        {200, {{"Vary", "*"}}, NotShared::kVary},
        {200, {{"Vary", "Accept, Accept-Language"}}, NotShared::kVary},
        {200, {{"Vary", "Accept"}, {"Vary", "Cookie"}}, NotShared::kVary},
    };
    for (const auto& row : rows) {
        const NotShared why = why_not_shared({.status = row.status, .fields = row.fields}, kVary);
        EXPECT_EQ(why, row.why) << row.status << (row.fields.empty() ? "" : row.fields[0].value);
    }
    const std::vector<std::string> validators = {"if-none-match"};
    EXPECT_EQ(why_not_shared({.status = 304, .fields = {}}, validators), NotShared::kNone);
}

// --- groups -----------------------------------------------------------------------------------------------

}  // namespace
}  // namespace outrider::policy::collapse_test
