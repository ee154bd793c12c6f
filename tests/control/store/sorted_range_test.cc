#include <algorithm>
#include <tuple>

#include <gtest/gtest.h>

#include "base/random.h"
#include "tests/control/store/commands.h"

namespace outrider::store::test::sorted_range_test {
namespace {

using Target = RangeRequest::Target;
using Order = RangeRequest::Order;

RangeRequest sorted(Target target, Order order, std::int64_t limit) {
    RangeRequest request = get("k", "l");
    request.target = target;
    request.order = order;
    request.limit = limit;
    return request;
}

auto rank_of(const KeyValue& kv, Target target) {
    return std::tuple(
        target == Target::kVersion ? kv.version : 0, target == Target::kCreate ? kv.create_revision.value : 0,
        target == Target::kMod ? kv.mod_revision.value : 0, target == Target::kValue ? kv.value : "");
}

std::vector<std::string> keys_of(const std::vector<KeyValue>& kvs) {
    std::vector<std::string> keys;
    for (const KeyValue& kv : kvs)
        keys.push_back(kv.key);
    return keys;
}

TEST(SortedRange, ALimitGivesTheStartOfAStableSort) {
    Driver apply;
    Random random(1);
    for (int i = 0; i < 600; ++i)
        apply(put("k" + std::to_string(random.below(300)), std::to_string(random.below(7))));

    for (const Target target : {Target::kVersion, Target::kCreate, Target::kMod, Target::kValue}) {
        for (const Order order : {Order::kAscend, Order::kDescend}) {
            std::vector<KeyValue> all = apply.store->range(get("k", "l"), {}).response.kvs;
            std::stable_sort(all.begin(), all.end(), [&](const KeyValue& a, const KeyValue& b) {
                return order == Order::kAscend ? rank_of(a, target) < rank_of(b, target)
                                               : rank_of(b, target) < rank_of(a, target);
            });
            for (const std::size_t limit : {1000u, 100u, 7u, 1u}) {
                all.resize(std::min(limit, all.size()));
                const RangeRequest request = sorted(target, order, static_cast<std::int64_t>(limit));
                EXPECT_EQ(keys_of(apply.store->range(request, {}).response.kvs), keys_of(all)) << limit;
            }
        }
    }
}

// A transaction that is already in the log must have the same result in every release.
TEST(SortedRangeAtScale, SortingCountsOnlyBeforeATransactionEntersTheLog) {
    Driver apply;
    for (int i = 0; i < 200; ++i)
        apply(put("k" + std::to_string(i), std::string(64 * 1024, 'v')));
    const auto of = [](const RangeRequest& request) {
        TxnRequest txn{{}, std::vector<Op>(100, {request}), {}};
        txn.success.push_back({put("other", "")});
        return command(txn);
    };
    const Command by_value = of(sorted(Target::kValue, Order::kAscend, 1));
    EXPECT_EQ(apply.store->admit(of(sorted(Target::kMod, Order::kDescend, 1)), {}), Status::kOk);
    EXPECT_EQ(apply.store->admit(by_value, {}), Status::kResponseTooLarge);
    EXPECT_EQ(apply.store->apply(apply.index + 1, by_value).response.status, Status::kOk);
}

}  // namespace
}  // namespace outrider::store::test::sorted_range_test
