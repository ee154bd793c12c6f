#include "base/sha256.h"

#include <string>

#include <gtest/gtest.h>

#include "base/hex.h"

namespace outrider::sha256_test {
namespace {

// The examples of FIPS 180-2, appendix B.
TEST(Sha256, MatchesTheStandardVectorsInAnyChunking) {
    const std::string text = "abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq";
    for (std::size_t cut = 0; cut <= text.size(); ++cut) {
        Sha256 sha;
        sha.add(std::string_view(text).substr(0, cut));
        sha.add(std::string_view(text).substr(cut));
        EXPECT_EQ(to_hex(sha.finish()), "248d6a61d20638b8e5c026930c3e6039a33ce45964ff2167f6ecedd419db06c1");
    }
    Sha256 abc;
    abc.add("abc");
    EXPECT_EQ(to_hex(abc.finish()), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    EXPECT_EQ(to_hex(Sha256().finish()), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
}

// The names of the objects that `outrider inject` creates contain this digest.
TEST(Sha256, AShortDigestIsTheFirstEightDigits) {
    EXPECT_EQ(short_digest("abc"), "ba7816bf");
}

}  // namespace
}  // namespace outrider::sha256_test
