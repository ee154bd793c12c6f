#include "control/api/range_reply.h"

#include <gtest/gtest.h>

#include "base/random.h"
#include "control/api/convert.h"
#include "tests/control/store/commands.h"

namespace outrider::api::range_reply_test {
namespace {

using store::test::Driver;
using store::test::erase;
using store::test::get;
using store::test::kAll;
using store::test::put;

constexpr Identity kMember{1, 2, 3};
constexpr RangeReply::Limits kSmallSteps{.step_keys = 3, .piece_bytes = 200};

// Encodes the whole response in one step with protobuf.
std::string at_once(const store::Store& store, const store::RangeRequest& request, Encoding encoding) {
    v3::RangeResponse message;
    write_header(kMember, store.revision(), *message.mutable_header());
    to_proto(store.range(request, {}).response, message);
    if (encoding == Encoding::kJson) return to_json(message);
    std::string out;
    grpc::append_message(out, message.SerializeAsString());
    return out;
}

std::string rest_of(RangeReply& reply) {
    std::string out;
    while (!reply.done())
        out += reply.next(kMember);
    return out;
}

void prepare(RangeReply& reply, const store::Store& store) {
    while (!reply.prepare(store)) {
    }
}

Driver filled() {
    Driver driver;
    for (int i = 10; i < 30; ++i)
        driver(put(std::to_string(i), std::string(100, 'x')));
    return driver;
}

void change(Driver& driver, Random& random) {
    const std::string key = std::to_string(random.below(40));
    if (random.below(4) == 0)
        driver(erase(key));
    else
        driver(
            put(key, std::string(random.below(3) * random.below(150), 'v'), random.below(2) == 0 ? -7 : 0));
}

store::RangeRequest some_range(Random& random, store::Revision newest) {
    store::RangeRequest range = get(std::to_string(random.below(40)), random.below(8) == 0 ? "" : kAll);
    const auto sometimes = [&](std::int64_t bound) {
        return static_cast<std::int64_t>(
            random.below(4) == 0 ? random.below(static_cast<std::uint64_t>(bound)) : 0);
    };
    range.limit = sometimes(20);
    range.revision = {sometimes(newest.value)};
    range.min_mod_revision = {sometimes(newest.value)};
    range.order = static_cast<store::RangeRequest::Order>(sometimes(3));
    range.target = static_cast<store::RangeRequest::Target>(sometimes(5));
    range.keys_only = sometimes(2) != 0;
    range.count_only = sometimes(2) != 0;
    return range;
}

TEST(RangeReply, ChunksMatchTheInitialSnapshotDespiteConcurrentWrites) {
    for (std::uint64_t seed = 1; seed <= 300; ++seed) {
        Random random(seed);
        Driver driver;
        driver(store::LeaseGrantRequest{{-7}, 60});
        for (int i = 0; i < 150; ++i)
            change(driver, random);
        const store::RangeRequest range = some_range(random, driver.store->revision());
        const Encoding encoding = seed % 2 == 0 ? Encoding::kJson : Encoding::kGrpc;
        const std::string expected = at_once(*driver.store, range, encoding);
        RangeReply reply(range, encoding, kSmallSteps);
        while (!reply.prepare(*driver.store))
            change(driver, random);
        std::string pieces;
        while (!reply.done()) {
            change(driver, random);
            driver(store::CompactRequest{driver.store->revision()});
            pieces += reply.next(kMember);
        }
        ASSERT_EQ(pieces, expected) << "seed " << seed;
    }
}

TEST(RangeReply, EachStepIsBounded) {
    const Driver driver = filled();
    RangeReply reply(get("1", kAll), Encoding::kGrpc, kSmallSteps);
    for (int step = 0; step < 20 / 3; ++step)
        EXPECT_FALSE(reply.prepare(*driver.store));
    prepare(reply, *driver.store);
    while (!reply.done())
        EXPECT_LT(reply.next(kMember).size(), 200U + 150U);
}

TEST(RangeReply, OutlivesItsStoreAndCountsRetainedCompactedData) {
    Driver driver = filled();
    const std::string expected = at_once(*driver.store, get("1", kAll), Encoding::kJson);
    RangeReply reply(get("1", kAll), Encoding::kJson, kSmallSteps);
    prepare(reply, *driver.store);
    driver(erase("1", kAll));
    driver(put("other", ""));
    EXPECT_EQ(reply.memory_bytes(*driver.store), 20 * sizeof(void*));
    driver(store::CompactRequest{driver.store->revision()});
    EXPECT_EQ(driver.store->record_count(), 1U) << "a reply does not delay the collection";
    EXPECT_GT(reply.memory_bytes(*driver.store), 20U * 100U);
    driver.store.reset();
    EXPECT_EQ(rest_of(reply), expected);
}

TEST(RangeReply, AScanThatACompactionOvertakesReadsTheNewestRevisionOrIsRefused) {
    Driver driver = filled();
    RangeReply newest(get("1", kAll), Encoding::kGrpc, kSmallSteps);
    RangeReply exact(get("1", kAll, driver.store->revision().value), Encoding::kGrpc, kSmallSteps);
    EXPECT_FALSE(newest.prepare(*driver.store));
    EXPECT_FALSE(exact.prepare(*driver.store));
    driver(erase("10"));
    driver(put("29", "new"));
    driver(store::CompactRequest{driver.store->revision()});
    prepare(newest, *driver.store);
    prepare(exact, *driver.store);
    EXPECT_EQ(rest_of(newest), at_once(*driver.store, get("1", kAll), Encoding::kGrpc));
    EXPECT_EQ(exact.status(), store::Status::kCompacted);
}

TEST(RangeReply, OnlyGrpcBoundsTheResponse) {
    const Driver driver = filled();
    RangeReply grpc(get("1", kAll), Encoding::kGrpc, {.grpc_bytes_max = 2000});
    RangeReply json(get("1", kAll), Encoding::kJson, {.grpc_bytes_max = 2000});
    prepare(grpc, *driver.store);
    prepare(json, *driver.store);
    EXPECT_EQ(grpc.status(), store::Status::kResponseTooLarge);
    EXPECT_EQ(json.status(), store::Status::kOk);
}

}  // namespace
}  // namespace outrider::api::range_reply_test
