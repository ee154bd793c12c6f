#include "control/store/snapshot.h"

#include <gtest/gtest.h>
#include <xxhash.h>

#include "tests/control/store/commands.h"
#include "tests/control/store/hash_of.h"

namespace outrider::store::test::snapshot_test {
namespace {

// Fills the store with enough data for a snapshot of several frames.
void fill(Driver& apply) {
    apply(LeaseGrantRequest{{7}, 60});
    apply(SessionOpenRequest{});
    for (int i = 0; i < 300; ++i)
        apply(put("key" + std::to_string(i % 200), std::string(2000, 'v'), i % 3 == 0 ? 7 : 0));
    apply(erase("key5"));
}

std::string error_of(const std::string& bytes) {
    SnapshotReader reader;
    if (const auto added = reader.add(bytes); !added) {
        EXPECT_EQ(reader.add("").error().message, added.error().message) << "an error stays";
        return added.error().message;
    }
    auto store = reader.finish();
    return store ? "" : store.error().message;
}

TEST(Snapshot, RoundTrips) {
    Driver apply;
    fill(apply);
    const std::string bytes = snapshot(*apply.store);
    const auto copy = restore(bytes, 1000);
    ASSERT_NE(copy, nullptr);
    EXPECT_EQ(copy->applied_index(), apply.store->applied_index());
    EXPECT_EQ(copy->revision(), apply.store->revision());
    EXPECT_EQ(copy->leases().keys({7}), apply.store->leases().keys({7}));
    EXPECT_EQ(copy->sessions().all().size(), 1U);
    EXPECT_EQ(copy->history().size(), apply.store->history().size());
    EXPECT_EQ(snapshot(*copy), bytes);
}

TEST(Snapshot, EmptyStoreMatchesTheDocumentedBytes) {
    Store store;
    const std::string bytes = snapshot(store);
    const std::string header = std::string("H\x0bOUTRIDER-KV\x01\x00\x01\x00\x00\x00", 19);
    EXPECT_EQ(bytes.substr(0, 8), std::string("\x13\0\0\0\0\0\0\0", 8));
    EXPECT_EQ(bytes.substr(16, 19), header);
    EXPECT_EQ(bytes.substr(35, 8), std::string("\x02\0\0\0\1\0\0\0", 8));
    EXPECT_EQ(bytes.substr(51), std::string("E\x01"));
}

TEST(Snapshot, EqualStatesHaveEqualBytes) {
    Driver one;
    fill(one);
    one(CompactRequest{one.store->revision()});
    Driver other;
    fill(other);
    other.store = restore(snapshot(*other.store));
    other(CompactRequest{other.store->revision()});
    EXPECT_EQ(snapshot(*one.store), snapshot(*other.store));
    EXPECT_EQ(hash_of(*one.store, one.store->revision()), hash_of(*other.store, other.store->revision()));
}

TEST(Snapshot, AConcurrentCompactionDoesNotChangeIt) {
    Driver apply;
    fill(apply);
    const std::string before = snapshot(*apply.store);
    SnapshotWriter writer(*apply.store);
    std::string bytes;
    ASSERT_TRUE(writer.next(bytes));
    apply(put("key0", "new"));
    apply(CompactRequest{apply.store->revision()});
    while (writer.next(bytes)) {
    }
    EXPECT_EQ(bytes, before);
}

TEST(Snapshot, ComesInFramesOfBoundedSize) {
    Driver apply;
    fill(apply);
    SnapshotWriter writer(*apply.store);
    std::size_t frames = 0;
    for (std::string frame; writer.next(frame); frame.clear()) {
        EXPECT_LE(frame.size(), kFrameHeaderBytes + kFrameBytes + 4096);
        ++frames;
    }
    EXPECT_GE(frames, 6U);
}

TEST(Snapshot, DetectsEveryFlippedByte) {
    Driver apply;
    for (int i = 0; i < 20; ++i)
        apply(put("k" + std::to_string(i), "v"));
    const std::string bytes = snapshot(*apply.store);
    for (std::size_t i = 0; i < bytes.size(); ++i) {
        std::string damaged = bytes;
        damaged[i] = static_cast<char>(damaged[i] ^ 0x10);
        EXPECT_NE(error_of(damaged), "") << "byte " << i;
    }
}

TEST(Snapshot, DetectsTruncationReorderingAndTrailingBytes) {
    Driver apply;
    fill(apply);
    SnapshotWriter writer(*apply.store);
    std::vector<std::string> frames;
    for (std::string frame; writer.next(frame); frame.clear())
        frames.push_back(frame);
    std::string all;
    std::string swapped;
    for (std::size_t i = 0; i < frames.size(); ++i) {
        EXPECT_NE(error_of(all), "") << "cut before frame " << i;
        all += frames[i];
        swapped += frames[i == 3 ? 4 : i == 4 ? 3 : i];
    }
    EXPECT_EQ(error_of(all), "");
    EXPECT_NE(error_of(all + "x"), "");
    EXPECT_NE(error_of(all + frames.back()), "");
    EXPECT_EQ(error_of(swapped), "snapshot, frame 3: a different frame was expected");
}

TEST(Hash, AgreesAmongMembersThatHaveAppliedMoreOrLess) {
    Driver one;
    fill(one);
    const Revision then = one.store->revision();
    const std::uint64_t hash = hash_of(*one.store, then);
    one(put("key1", "changed"));
    one(erase("key2"));
    one(put("new", ""));
    EXPECT_EQ(hash_of(*one.store, then), hash);
    EXPECT_NE(hash_of(*one.store, one.store->revision()), hash);
}

TEST(Hash, CoversKeysValuesLeasesAndTheCompactedRevision) {
    const auto hash_after = [](const std::string& key, const std::string& value, int lease, bool compact) {
        Driver apply;
        apply(LeaseGrantRequest{{7}, 60});
        apply(put(key, value, lease));
        if (compact) apply(CompactRequest{apply.store->revision()});
        return hash_of(*apply.store, apply.store->revision());
    };
    const std::uint64_t hash = hash_after("k", "v", 0, false);
    EXPECT_NE(hash_after("K", "v", 0, false), hash);
    EXPECT_NE(hash_after("k", "V", 0, false), hash);
    EXPECT_NE(hash_after("k", "v", 7, false), hash);
    EXPECT_NE(hash_after("k", "v", 0, true), hash);
}

// Operators compare the hashes of nodes that may run different releases.
TEST(Hash, HasAFixedInput) {
    Driver apply;
    apply(LeaseGrantRequest{{7}, 60});
    apply(put("key", "first"));
    apply(TxnRequest{{}, {{put("a", "")}, {put("key", "second", 7)}}, {}});
    apply(erase("a"));

    std::string input;
    const auto add = [&](std::initializer_list<std::int64_t> numbers, std::string_view key_and_value) {
        input.append(reinterpret_cast<const char*>(numbers.begin()), numbers.size() * sizeof(std::int64_t));
        input.append(key_and_value);
    };
    // The numbers are mod, create, version, lease, the key's size, the value's size, sub and tombstone.
    add({4, 0, 0, 0, 1, 0, 0, 1}, "a");
    add({3, 3, 1, 0, 1, 0, 0, 0}, "a");
    add({3, 2, 2, 7, 3, 6, 1, 0}, "keysecond");
    add({2, 2, 1, 0, 3, 5, 0, 0}, "keyfirst");
    add({apply.store->compacted().value}, "");
    EXPECT_EQ(hash_of(*apply.store, apply.store->revision()), XXH3_64bits(input.data(), input.size()));
}

}  // namespace
}  // namespace outrider::store::test::snapshot_test
