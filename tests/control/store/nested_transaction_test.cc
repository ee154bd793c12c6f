// Nesting lets one transaction hold tens of thousands of operations, which every member applies without
// interruption.
#include <gtest/gtest.h>

#include "base/random.h"
#include "control/store/key_range_set.h"
#include "tests/base/cpu_time.h"
#include "tests/control/store/commands.h"

namespace outrider::store::test::nested_transaction_test {
namespace {

std::string key_at(std::size_t number) {
    return "k" + std::to_string(1'000'000 + number);
}

// Nests the operations in lists of 32.
TxnRequest nested(std::vector<Op> ops) {
    constexpr std::size_t kListSize = 32;
    while (ops.size() > kListSize) {
        std::vector<Op> outer;
        for (std::size_t i = 0; i < ops.size(); ++i) {
            if (i % kListSize == 0) outer.push_back({TxnRequest{}});
            std::get<TxnRequest>(outer.back().request).success.push_back(std::move(ops[i]));
        }
        ops = std::move(outer);
    }
    return {{}, std::move(ops), {}};
}

RangeRequest count_of_all() {
    RangeRequest all = get("k", "l");
    all.count_only = true;
    return all;
}

TEST(KeyRangeSet, ContainsWhatAnyOfItsRangesContains) {
    const std::string_view letters = "abcdefghijklmnop";
    Random random(1);
    const auto letter = [&] { return letters.substr(random.below(letters.size()), 1); };
    for (int round = 0; round < 300; ++round) {
        KeyRangeSet parts[2];
        std::vector<KeyRange> ranges;
        for (int i = 0; i < 5; ++i) {
            const std::string_view begin = letter();
            const std::string_view end = letter();
            KeyRangeSet& part = parts[random.below(2)];
            const std::uint64_t kind = random.below(8);
            if (kind == 0) part.add_from(begin);
            if (kind == 1) part.add_key(begin);
            if (kind > 1) part.add_interval(begin, end);
            ranges.push_back({std::string(begin), kind == 0 ? kAll : std::string(kind == 1 ? "" : end)});
        }
        parts[0].add_all(parts[1]);
        for (const char c : letters) {
            for (const std::string& key : {std::string{c}, std::string{c, '0'}}) {
                const auto has_key = [&](const KeyRange& range) { return range.contains(key); };
                ASSERT_EQ(parts[0].contains(key), std::ranges::any_of(ranges, has_key)) << round << key;
            }
        }
    }
}

TEST(NestedTransactionAtScale, DeletionsPutsAndACountTakeLinearTime) {
    expect_linear_time(10'000, [](std::size_t count) {
        Driver apply;
        std::vector<Op> ops;
        for (std::size_t i = 0; i < count; ++i) {
            apply(put(key_at(i), "v"));
            apply(put(key_at(i) + "kept", "v"));
            ops.push_back({erase(key_at(i), i % 2 == 0 ? "" : key_at(i) + "a")});
            ops.push_back({put(key_at(i) + "new", "v")});
        }
        ops.push_back({count_of_all()});
        const Command txn = command(nested(std::move(ops)));

        const auto began = cpu_time();
        EXPECT_EQ(apply.store->admit(txn, {}), Status::kOk);
        EXPECT_EQ(apply.store->apply(apply.index + 1, txn).response.status, Status::kOk);
        const auto spent = cpu_time() - began;
        EXPECT_EQ(apply.store->range(count_of_all(), {}).response.count,
                  static_cast<std::int64_t>(2 * count));
        return spent;
    });
}

// In the tests below, 3,000 scans of 3,000 records exceed the limit of 8,388,608.
constexpr std::size_t kMany = 3000;

TEST(NestedTransactionAtScale, ScansOfDeletedKeysAreBounded) {
    Driver apply;
    for (std::size_t i = 0; i < kMany; ++i)
        apply(put(key_at(i), "v"));
    apply(erase("k", "l"));
    const auto admit = [&](const Op& op, std::size_t count) {
        return apply.store->admit(command(nested(std::vector<Op>(count, op))), {});
    };
    Compare any;
    any.range = {"k", "l"};
    EXPECT_EQ(admit({count_of_all()}, 8'000'000 / kMany), Status::kOk);
    EXPECT_EQ(admit({count_of_all()}, kMany), Status::kResponseTooLarge);
    EXPECT_EQ(admit({erase("k", "l")}, kMany), Status::kResponseTooLarge);
    EXPECT_EQ(admit({TxnRequest{{any}, {}, {}}}, kMany), Status::kResponseTooLarge);
}

TEST(NestedTransactionAtScale, ScansOfItsOwnPutsAreBounded) {
    std::vector<Op> ops;
    for (std::size_t i = 0; i < kMany; ++i)
        ops.push_back({put(key_at(i), "v")});
    ops.resize(2 * kMany, {count_of_all()});
    EXPECT_EQ(Store().admit(command(nested(std::move(ops))), {}), Status::kResponseTooLarge);
}

TEST(NestedTransactionAtScale, ReadsOfOldVersionsAreBounded) {
    Driver apply;
    for (std::size_t i = 0; i < kMany; ++i)
        apply(put("k", "v"));
    const auto admit = [&](std::int64_t revision) {
        return apply.store->admit(command(nested(std::vector<Op>(kMany, {get("k", "", revision)}))), {});
    };
    EXPECT_EQ(admit(0), Status::kOk);
    EXPECT_EQ(admit(2), Status::kResponseTooLarge);
}

}  // namespace
}  // namespace outrider::store::test::nested_transaction_test
