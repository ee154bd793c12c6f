// Tests how long a server keeps discarding an upload after it has responded. Time is passed in explicitly.
#include "base/http/linger.h"

#include <gtest/gtest.h>

namespace outrider::http::linger_test {
namespace {

using namespace std::chrono_literals;

TEST(Linger, LastsWhileTheUploadMakesProgress) {
    constexpr Instant kStart{1h};
    const struct {
        Duration last_input;
        std::uint64_t bytes;
        std::uint64_t rate_min;
        Duration ends;
    } rows[] = {{1s, 0, 0, 2s},         {1s, 1, 0, 6s},          {20s, 1, 0, 25s},
                {29s, 1, 0, 30s},       {1s, 499, 500, 2s},      {1s, 1000, 500, 4s},
                {1s, 100'000, 500, 6s}, {29s, 14'500, 500, 30s}, {29s, ~std::uint64_t{0}, 1, 30s}};
    for (const auto& row : rows) {
        Linger linger(kStart);
        linger.on_input(kStart + row.last_input, row.bytes);
        EXPECT_EQ(linger.deadline(row.rate_min), kStart + row.ends) << row.bytes << " at " << row.rate_min;
    }
}

}  // namespace
}  // namespace outrider::http::linger_test
