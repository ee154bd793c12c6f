#include "filters/batch/batch_request.h"

#include <vector>

#include <gtest/gtest.h>
#include <zlib.h>

namespace outrider::filters::batch_request_test {
namespace {

TEST(BatchRequest, OnlyTheNamedParametersAreLeftOut) {
    const std::vector<std::string> names{"id"};
    EXPECT_EQ(without_parameters("/a?id=1", names), "/a");
    EXPECT_EQ(without_parameters("/a?id=1&ids=2&id&b=id", names), "/a?ids=2&b=id");
}

TEST(BatchRequest, QueriesAreComparedDecodedAndInAnyOrder) {
    EXPECT_TRUE(same_query("q=a b c&d=1", "d=1&%71=a+b%20c"));
    for (const char* other : {"q=a", "q=a&d=1&e", "q=a%26d=1", "q=ab&d=1", "q=a&q=a", ""})
        EXPECT_FALSE(same_query("q=a&d=1", other)) << other;
    EXPECT_FALSE(same_query("q=a&q=b", "q=b&q=a"));
}

TEST(BatchRequest, InflatesExactlyOneIntactStreamWithinTheBound) {
    const std::string plain(10'000, 'a');
    std::string bytes(100, 0);
    uLongf size = bytes.size();
    ASSERT_EQ(compress(reinterpret_cast<Bytef*>(bytes.data()), &size,
                       reinterpret_cast<const Bytef*>(plain.data()), plain.size()),
              Z_OK);
    bytes.resize(size);
    EXPECT_EQ(inflated("Deflate", bytes, 10'000), plain);
    EXPECT_FALSE(inflated("deflate", bytes, 9'999));
    EXPECT_FALSE(inflated("deflate", bytes + bytes, 99'999));
    EXPECT_FALSE(inflated("gzip", bytes, 10'000));
    EXPECT_FALSE(inflated("br", bytes, 10'000));
    for (std::size_t cut = 0; cut < size; ++cut)
        EXPECT_FALSE(inflated("deflate", bytes.substr(0, cut), 10'000)) << cut;
}

}  // namespace
}  // namespace outrider::filters::batch_request_test
