#include <gtest/gtest.h>

#include "filters/idempotency/stores/redis/connection.h"
#include "tests/base/resource_cap.h"

namespace outrider::idempotency::reader_test {
namespace {

bool accepts(const std::string& bytes) {
    const RedisReader reader = make_redis_reader();
    redisReaderFeed(reader.get(), bytes.data(), bytes.size());
    void* reply = nullptr;
    const int status = redisReaderGetReply(reader.get(), &reply);
    const RedisReply owned(static_cast<redisReply*>(reply));
    return status == REDIS_OK;
}

TEST(ReplyReader, TheElementsOfAllArraysOfAReplyCountTogether) {
    const ResourceCap cap(32);
    EXPECT_TRUE(accepts("*1048576\r\n"));
    EXPECT_FALSE(accepts("*1048577\r\n"));
    EXPECT_TRUE(accepts("*2\r\n*1\r\n:0\r\n*1048573\r\n"));
    EXPECT_FALSE(accepts("*2\r\n*1\r\n:0\r\n*1048574\r\n"));
}

}  // namespace
}  // namespace outrider::idempotency::reader_test
