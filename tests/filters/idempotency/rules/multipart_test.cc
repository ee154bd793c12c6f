#include "filters/idempotency/rules/multipart.h"

#include <set>
#include <string>

#include <gtest/gtest.h>

#include "base/sha256.h"
#include "filters/idempotency/rules/key.h"

namespace outrider::idempotency::multipart_test {
namespace {

// Each '@' of `type` and `body` stands for the boundary, and each '|' for a line break.
std::string filled(std::string_view text, const std::string& boundary) {
    std::string out;
    for (const char c : text)
        out += c == '@' ? boundary : c == '|' ? "\r\n" : std::string(1, c);
    return out;
}
std::string print(std::string_view body, const std::string& boundary,
                  std::string_view type = "multipart/form-data; boundary=@") {
    return request_fingerprint("POST", "/", filled(type, boundary), filled(body, boundary)).hex();
}

constexpr std::string_view kTwoParts = "--@|A: 1||a|--@|A: 2||b|--@--|";

TEST(MultipartFingerprint, TheBoundaryMakesNoDifference) {
    for (const std::string_view body :
         {kTwoParts, {"--@--"}, {"preamble|--@ \t||a|--@-- |epilogue"}, {"--@||one|--one-more|--@--"}})
        EXPECT_EQ(print(body, "one"), print(body, "another")) << body;
    for (const char* type : {"Multipart/Mixed;BOUNDARY=@ ; charset=x", "multipart/related; boundary=\"@\"",
                             R"(multipart/related; type="a\";boundary=b"; boundary=@)"})
        EXPECT_EQ(print(kTwoParts, "one", type), print(kTwoParts, "another", type)) << type;
    EXPECT_EQ(print(kTwoParts, "one"), print(kTwoParts, "a; b", "multipart/form-data; boundary=\"@\""));
}

TEST(MultipartFingerprint, EverythingElseMakesADifference) {
    std::set<std::string> seen;
    for (const std::string_view body : {kTwoParts,
                                        {"--@|A: 1||a|--@|A: 2||c|--@--|"},
                                        {"--@|A: 1||a|--@|A: 3||b|--@--|"},
                                        {"--@|A: 2||b|--@|A: 1||a|--@--|"},
                                        {"--@|A: 1||a||A: 2||b|--@--|"},
                                        {"--@|A: 1||a|--@|A: 2||b|--@--|more"},
                                        {"more|--@|A: 1||a|--@|A: 2||b|--@--|"},
                                        {"--@|A: 1||a|--@|A: 2||b|--@|"}})
        EXPECT_TRUE(seen.insert(print(body, "one")).second) << body;
    for (const char* type : {"multipart/mixed; boundary=@", "multipart/form-data; boundary=@; charset=x"})
        EXPECT_TRUE(seen.insert(print(kTwoParts, "one", type)).second) << type;
}

TEST(MultipartFingerprint, TheBoundaryWithinAPartIsContent) {
    for (const char* body : {"--@||@|--@--", "--@||a--@|b|--@--", "--@|||--@x|--@--", "--@|||--@--x|--@--"})
        EXPECT_NE(print(body, "one"), print(body, "another")) << body;
}

TEST(MultipartFingerprint, AnyOtherRequestIsHashedVerbatim) {
    const auto keeps = [](std::string_view body, std::string_view type) {
        // The layout of "outrider fingerprint 1" in key.h.
        const auto part = [](const std::string& text) {
            return static_cast<char>(text.size()) + std::string(7, '\0') + text;
        };
        Sha256 verbatim;
        verbatim.add(part("outrider fingerprint 1") + part("POST") + part("/") + "1" +
                     part(filled(type, "one")) + filled(body, "one"));
        return print(body, "one", type) == Digest{verbatim.finish()}.hex();
    };
    for (const char* type : {"text/plain; boundary=@", "multipart/mixed", "multipart/mixed; boundary=",
                             "multipart/mixed; boundary=@; boundary=b", "multipart/mixed; boundary=\"@"})
        EXPECT_TRUE(keeps(kTwoParts, type)) << type;
    for (const char* body : {"", "--@||a", "--@\n\na\n--@--\n"})
        EXPECT_TRUE(keeps(body, "multipart/mixed; boundary=@")) << body;
}

}  // namespace
}  // namespace outrider::idempotency::multipart_test
