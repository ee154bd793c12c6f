#include "base/http1/keep_alive.h"

#include <chrono>
#include <cstdint>
#include <string_view>
#include <utility>

#include <gtest/gtest.h>

namespace outrider::http::keep_alive_test {
namespace {
using namespace std::chrono_literals;

void respond(KeepAliveLimits& limits, std::string_view value, FieldId id = FieldId::kKeepAlive) {
    FieldRef field{.value_size = static_cast<std::uint32_t>(value.size()), .id = id, .dropped = true};
    limits.on_response({.bytes = value.data(), .fields = &field, .field_count = 1});
}

TEST(KeepAliveLimits, TheIdleTimeEndsBeforeTheAnnouncedTimeout) {
    const std::pair<std::string_view, Duration> rows[] = {
        {"timeout=5", 4s},
        {"max=100 , Timeout = 20", 19s},
        {"timeout=1", 500ms},
        {"timeout=0", 0s},
        {"timeout=9223372036854775807", 24h - 1s},
        {"timeout=-1", Duration::max()},
        {"timeout=5s", Duration::max()},
        {"timeout, =, x=1", Duration::max()},
    };
    for (const auto& [value, idle_max] : rows) {
        KeepAliveLimits limits;
        respond(limits, value);
        respond(limits, "timeout=77", FieldId::kOther);
        EXPECT_EQ(limits.idle_max(), idle_max) << value;
        EXPECT_EQ(limits.allows_request(), idle_max != 0s) << value;
    }
}

TEST(KeepAliveLimits, MaxMayCountDownOrRepeatATotalOrComeOnce) {
    for (const std::string_view second : {"max=2", "max=3", ""}) {
        KeepAliveLimits limits;
        respond(limits, "max=3");
        respond(limits, second);
        EXPECT_TRUE(limits.allows_request()) << second;
        respond(limits, "max=3");
        EXPECT_FALSE(limits.allows_request()) << second;
    }
    KeepAliveLimits spent;
    respond(spent, "max=0");
    EXPECT_FALSE(spent.allows_request());
}

}  // namespace
}  // namespace outrider::http::keep_alive_test
