#include "proxy/alerts/unknown_key_log.h"

#include <gtest/gtest.h>

namespace outrider::proxy::unknown_key_log_test {
namespace {

// Adds a page with the keys in [first, end), and returns how many keys the log names.
std::size_t named(UnknownKeyLog& log, std::size_t first, std::size_t end, const char* cursor = "") {
    idempotency::KeyPage page{.keys = {}, .cursor = cursor};
    for (std::size_t number = first; number < end; ++number)
        page.keys.emplace_back().label.request = std::to_string(number);
    log.add(page);

    std::size_t count = 0;
    while (log.has_waiting()) {
        const std::size_t size = log.take_batch().size();
        EXPECT_LE(size, UnknownKeyLog::kBatchMax);
        count += size;
    }
    return count;
}

TEST(UnknownKeyLog, NamesEachKeyOfEachPageOnce) {
    UnknownKeyLog log;
    EXPECT_EQ(named(log, 0, 50, "more"), 50U);
    EXPECT_EQ(named(log, 40, 70), 20U);
    EXPECT_EQ(named(log, 60, 71, "more"), 1U);
    EXPECT_EQ(named(log, 0, 60), 0U);
}

TEST(UnknownKeyLog, NamesTheKeysAboveItsBoundAgain) {
    constexpr std::size_t kKeys = UnknownKeyLog::kRememberedMax + 3;
    UnknownKeyLog log;
    EXPECT_EQ(named(log, 0, kKeys), kKeys);
    EXPECT_EQ(named(log, 0, kKeys), 3U);
}

}  // namespace
}  // namespace outrider::proxy::unknown_key_log_test
