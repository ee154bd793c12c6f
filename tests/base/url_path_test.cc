#include "base/url_path.h"

#include <string>

#include <gtest/gtest.h>

#include "base/random.h"

namespace outrider::url_path_test {
namespace {

TEST(UrlPath, NormalizesToOneForm) {
    const std::pair<const char*, const char*> rows[] = {
        {"/", "/"},
        {"/a/b.c/", "/a/b.c/"},
        {"/public/../admin", "/admin"},
        {"/public/%2e%2E/admin", "/admin"},
        {"/public/.%2e/./admin", "/admin"},
        {"//internal/x", "/internal/x"},
        {"/a///b//", "/a/b/"},
        {"/a//../b", "/b"},
        {"/%69nternal/x", "/internal/x"},
        {"/v1/items%3apurge", "/v1/items:purge"},
        {"/%40me/%7Euser", "/@me/~user"},
        {"/caf%c3%a9%20%25", "/caf%C3%A9%20%25"},
        {"/a%3bb;c%2B+", "/a%3Bb;c%2B+"},
        {"/%252e%252e/x", "/%252e%252e/x"},
        {"/..", "/"},
        {"/../../x", "/x"},
        {"/a/b/..", "/a/"},
        {"/a/.", "/a/"},
        {"/...", "/..."},
        {"/.well-known/x", "/.well-known/x"},
        {"/a/..b/.c", "/a/..b/.c"},
    };
    for (const auto& [path, normal] : rows) {
        const auto found = normal_path(path);
        ASSERT_TRUE(found) << path << ": " << found.error();
        EXPECT_EQ(*found, normal) << path;
    }
}

TEST(UrlPath, RefusesAmbiguousPaths) {
    for (const char* path :
         {"/public%2fadmin", "/public/..%2Fadmin", "/a%5cb", "/a\\b", "/a%00", "/a%", "/a%4", "/a%zz",
          "/%%32e", "/public/..;/admin", "/public/%2e%2e;a=b/admin", "/.;/admin"})
        EXPECT_FALSE(normal_path(path)) << path;
}

TEST(UrlPath, NormalizationIsIdempotent) {
    constexpr std::string_view kPieces[] = {"/", "//", ".",   "..", "%2e", "%2E", "%25", "2e",
                                            "%", "a",  "%61", ";",  "%3b", "%2f", "%c3"};
    Random random(1);
    int normal = 0;
    for (int i = 0; i < 100'000; ++i) {
        std::string path = "/";
        for (std::uint64_t pieces = random.below(12); pieces > 0; --pieces)
            path += kPieces[random.below(std::size(kPieces))];
        const auto found = normal_path(path);
        if (is_plain_path(path)) {
            ASSERT_TRUE(found) << path;
            ASSERT_EQ(*found, path);
        }
        if (!found) continue;
        ++normal;
        ASSERT_LE(found->size(), path.size()) << path;
        const auto again = normal_path(*found);
        ASSERT_TRUE(again) << path;
        ASSERT_EQ(*again, *found) << path;
        ASSERT_EQ((*found + "/").find("/../"), std::string::npos) << path;
        ASSERT_EQ((*found + "/").find("/./"), std::string::npos) << path;
        ASSERT_EQ(found->find("//"), std::string::npos) << path;
    }
    EXPECT_GT(normal, 10'000);
}

}  // namespace
}  // namespace outrider::url_path_test
