#include "filters/idempotency/rules/multipart.h"

#include <set>
#include <string>

#include <gtest/gtest.h>

#include "base/sha256.h"
#include "filters/idempotency/rules/key.h"

namespace outrider::idempotency::multipart_test {
namespace {

// Replaces each '@' with the boundary, and each '|' with a line break.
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

constexpr std::size_t kMaxRequest = 200;

// Only the first `arrived` bytes are known.
std::string upload_print(const std::string& text, const std::string& boundary, std::size_t arrived = 2000) {
    const std::string type = filled("multipart/form-data; boundary=@", boundary);
    const std::string body = filled(text, boundary);
    EXPECT_GT(arrived, whole_body_max(type, kMaxRequest));
    const std::string_view start = std::string_view(body).substr(0, arrived);
    return upload_fingerprint("POST", "/", type, {start, body.size(), kMaxRequest}).hex();
}

std::string form(std::size_t field_size, char last = 'f') {
    return "--@||" + std::string(field_size, 'f') + last + "|--@||" + std::string(3000, 'x') + "|--@--|";
}

TEST(UploadFingerprint, TheBoundaryMakesNoDifferenceWhereverMaxRequestCutsIt) {
    for (std::size_t size = 0; size < 2 * kMaxRequest; ++size) {
        EXPECT_EQ(upload_print(form(size), std::string(40, 'a')),
                  upload_print(form(size), std::string(40, 'b'), 2500))
            << size;
    }
}

TEST(UploadFingerprint, TheBoundaryMayChangeItsLengthIfNoPartBeginsAfterMaxRequest) {
    for (std::size_t size = 0; size < kMaxRequest - 9; ++size)
        EXPECT_EQ(upload_print(form(size), "a"), upload_print(form(size), std::string(70, 'b'))) << size;
}

TEST(UploadFingerprint, OversizedBoundariesMayStillChange) {
    for (std::size_t shift = 0; shift < 80; ++shift) {
        std::string text(shift, 'p');
        for (int part = 0; part < 50; ++part)
            text += "|--@||";
        EXPECT_EQ(upload_print(text, std::string(70, 'a')), upload_print(text, std::string(70, 'b'), 2500));
    }
}

TEST(UploadFingerprint, TheLengthAndEachComparedByteMakeADifference) {
    EXPECT_NE(upload_print(form(10), "a"), upload_print(form(10) + "x", "a"));
    // Four bytes precede the field's value.
    EXPECT_NE(upload_print(form(kMaxRequest - 5), "a"), upload_print(form(kMaxRequest - 5, 'g'), "a"));
    EXPECT_EQ(upload_print(form(kMaxRequest - 4), "a"), upload_print(form(kMaxRequest - 4, 'g'), "a"));
}

}  // namespace
}  // namespace outrider::idempotency::multipart_test
