// Reads the input as replies from Redis, and gives each reply to every parser. No parser may crash, and no
// reply may need much more memory than its bytes.
#include <cstddef>
#include <cstdint>

#include "filters/idempotency/stores/redis/cluster.h"
#include "filters/idempotency/stores/redis/connection.h"
#include "filters/idempotency/stores/redis/info.h"
#include "filters/idempotency/stores/redis/search.h"
#include "filters/idempotency/stores/redis/transaction.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider::idempotency;
    const outrider::config::HostPort from{"redis", 6379};
    const RedisReader reader = make_redis_reader();
    redisReaderFeed(reader.get(), reinterpret_cast<const char*>(data), size);
    const RedisNames names{.prefix = "p:"};
    Claim claim;
    if (size % 4 >= 2) claim.request.exclusive_template = operation_template({}, "");
    const RedisTransaction::Intent intents[] = {
        RedisTransaction::Claiming{}, RedisTransaction::Renewal{}, Report(Completed{}),
        Report(Released{}),           Report(Aborted{}),           Resolution::kExecuted,
        Resolution::kForceNotExecuted};
    std::optional<RedisTransaction> transactions[std::size(intents)];
    void* next = nullptr;
    while (redisReaderGetReply(reader.get(), &next) == REDIS_OK && next != nullptr) {
        const RedisReply reply(static_cast<redisReply*>(next));
        for (std::size_t i = 0; i < std::size(intents); ++i) {
            std::optional<RedisTransaction>& transaction = transactions[i];
            if (!transaction) {
                transaction.emplace(names, RedisTransaction::Input{
                                               .claim = claim, .intent = intents[i], .again = size % 2 == 0});
                transaction->begin();
            }
            if (!std::holds_alternative<RedisRequest>(transaction->on_reply(*reply, {}))) transaction.reset();
        }
        read_peek(*reply, {}, {});
        read_scan_page(*reply);
        names.parse_key(text_of(*reply));
        RedisCursor::parse(text_of(*reply));
        read_redirect(*reply, from);
        read_cluster_slots(*reply, from);
        read_redis_info(text_of(*reply));
    }
    return 0;
}
