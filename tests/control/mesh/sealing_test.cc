#include "control/mesh/sealing.h"

#include <gtest/gtest.h>

namespace outrider::mesh::sealing_test {
namespace {

const std::string kSecret = "a secret of thirty-two characters";
const std::string kId = "0123456789abcdef";

TEST(MeshSealing, DecryptsWhatItEncrypted) {
    for (const std::string& content : {std::string(), std::string("text"), std::string(kContentMax, 'x')}) {
        const std::string datagram = seal(kSecret, kId, 7, content);
        EXPECT_LE(datagram.size(), kDatagramMax);
        const auto opened = open(kSecret, datagram);
        ASSERT_TRUE(opened);
        EXPECT_EQ(opened->sender, kId);
        EXPECT_EQ(opened->counter, 7U);
        EXPECT_EQ(opened->content, content);
    }
}

// This vector comes from an independent implementation of HKDF and AES-GCM. The format must not change,
// because members of different versions must interoperate.
TEST(MeshSealing, HasAFixedFormat) {
    EXPECT_EQ(seal(kSecret, kId, 7, "text"),
              "\x01" + kId + std::string(7, '\0') + "\x07" +
                  "\xac\x27\x4a\x52\x87\xc0\x07\x84\x57\x18\xef\x4f\x7e\xe6\x8b\xe4\x2b\x19\xf7\xf3");
}

TEST(MeshSealing, RefusesAChangeOfAnyBit) {
    const std::string datagram = seal(kSecret, kId, 7, "text");
    for (std::size_t bit = 0; bit < datagram.size() * 8; ++bit) {
        std::string forged = datagram;
        forged[bit / 8] = static_cast<char>(forged[bit / 8] ^ (1 << bit % 8));
        EXPECT_FALSE(open(kSecret, forged)) << "bit " << bit;
    }
}

TEST(MeshSealing, RefusesCutAndLongDatagrams) {
    const std::string datagram = seal(kSecret, kId, 7, "text");
    for (std::size_t size = 0; size < datagram.size(); ++size)
        EXPECT_FALSE(open(kSecret, std::string_view(datagram).substr(0, size))) << size;
    EXPECT_FALSE(open(kSecret, datagram + "x"));
    EXPECT_FALSE(open(kSecret, datagram + std::string(kDatagramMax, 'x')));
}

TEST(MeshSealing, RefusesAnotherSecret) {
    EXPECT_FALSE(open("another secret", seal(kSecret, kId, 7, "text")));
}

}  // namespace
}  // namespace outrider::mesh::sealing_test
