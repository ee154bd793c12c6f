#include <gtest/gtest.h>

#include "control/swim/wire.h"
#include "tests/base/resource_cap.h"

namespace outrider::swim::wire_limits_test {
namespace {

using namespace std::string_view_literals;

TEST(SwimWire, AMessageOfEmptyItemsIsRefusedCheaply) {
    // These are a member, a mark, an unknown field, and a health result.
    for (const std::string_view item : {"\x32\x00"sv, "\x3a\x00"sv, "\x7a\x00"sv, "\x41zzzzzzzz"sv}) {
        const std::string bytes = repeated(item, (12 << 20) / item.size());
        const ResourceCap cap(16);
        EXPECT_FALSE(decode(bytes, {}));
    }
}

TEST(SwimWire, TheLargestValidMessageIsDecodedInBoundedMemory) {
    Message message;
    message.members.resize(kLivingMax + kGoneMax, {.id = {1, 1}, .name = "n", .address = "n:1"});
    EndpointMark mark{.endpoint = "e:1", .by = "n"};
    mark.versions.resize(kAuthorsMax, {UINT64_MAX, UINT64_MAX});
    message.marks.resize(kMarksMax, mark);
    const std::string bytes = encode(message, {});
    message.members.push_back(message.members.back());
    const std::string one_too_many = encode(message, {});

    const ResourceCap cap(48);
    EXPECT_TRUE(decode(bytes, {}));
    EXPECT_FALSE(decode(one_too_many, {}));
}

}  // namespace
}  // namespace outrider::swim::wire_limits_test
