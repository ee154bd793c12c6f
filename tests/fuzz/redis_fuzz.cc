// Any bytes from a Redis: every parser takes every reply, and no reply needs much more memory than its bytes.
#include <cstddef>
#include <cstdint>

#include "filters/idempotency/redis/cluster.h"
#include "filters/idempotency/redis/connection.h"
#include "filters/idempotency/redis/info.h"
#include "filters/idempotency/redis/scripts.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider::idempotency;
    const outrider::config::HostPort from{"redis", 6379};
    const RedisReader reader = make_redis_reader();
    redisReaderFeed(reader.get(), reinterpret_cast<const char*>(data), size);
    void* next = nullptr;
    while (redisReaderGetReply(reader.get(), &next) == REDIS_OK && next != nullptr) {
        const RedisReply reply(static_cast<redisReply*>(next));
        read_arrive(*reply);
        read_renew(*reply);
        read_settle(*reply);
        read_resolve(*reply);
        read_inspect(*reply);
        read_list(*reply);
        read_count_unknown(*reply);
        read_find_former(*reply);
        reports_claim_or_response(*reply);
        read_redirect(*reply, from, size % 2 == 0);
        read_cluster_nodes(*reply, from);
        read_redis_info(text_of(*reply));
    }
    return 0;
}
