#include <gtest/gtest.h>

#include "control/client/wire.h"
#include "tests/base/resource_cap.h"

namespace outrider::client::response_limits_test {
namespace {

TEST(ClientWire, AResponseOfEmptyKeysIsRefusedCheaply) {
    const std::string text = R"({"kvs":[)" + repeated("{},", 2'000'000) + "{}]}";
    const ResourceCap cap(16);
    v3::RangeResponse response;
    EXPECT_FALSE(from_json(text, response));
}

}  // namespace
}  // namespace outrider::client::response_limits_test
