// Runs random operations on a log whose disk fails like a real one (virtual_disk.h). Each history comes from
// a seed.
//
// The process or the machine crashes between and within the log's operations. After each crash, the test
// checks that:
//   * the log opens, whichever unsynced bytes, sectors and file names survived
//   * every confirmed record that was not released is present, unchanged and at its index
//   * the only other records are a prefix of those that were appended but not confirmed
//   * the records that open() delivers are not lost later
//
// To run more seeds: OUTRIDER_WAL_SEEDS=100000 wal_test --gtest_filter=WalCrash.*
#include <algorithm>
#include <cstdlib>
#include <string>
#include <vector>

#include <fmt/format.h>
#include <gtest/gtest.h>

#include "base/wal/wal.h"
#include "tests/base/draw.h"
#include "tests/base/wal/virtual_disk.h"

namespace outrider::wal::wal_crash_test {
namespace {

class History {
  public:
    explicit History(std::uint64_t seed) : disk_(seed), random_(~seed) {
        options_.segment_bytes = 4096 + random_.below(3) * 4096;
        options_.preallocate_bytes = random_.below(2) * 2048;
        if (random_.below(4) != 0) {
            faults_.short_write = random_.below(2) * 10;
            faults_.write_error = random_.below(2) * 60;
            faults_.sync_error = random_.below(2) * 30;
            faults_.directory_sync_error = random_.below(2) * 20;
            faults_.name_error = random_.below(2) * 20;
        }
    }

    void run(int steps) {
        reopen();
        for (int i = 0; i < steps && !testing::Test::HasFatalFailure(); ++i)
            step();
    }
    std::uint64_t torn = 0;
    std::uint64_t lost = 0;  // unconfirmed, lost in crashes

  private:
    void step() {
        if (random_.below(20) == 0) disk_.die_after(1 + random_.below(12));
        if (random_.below(15) == 0) disk_.capacity = disk_.used() + random_.below(3000);
        if (random_.below(5) == 0) disk_.capacity = UINT64_MAX;
        enum Action { kPowerLoss, kProcessExit, kRotate, kRelease, kAppend, kSync };
        const Action action = draw_case<Action>(random_, {{kPowerLoss, 1},
                                                          {kProcessExit, 1},
                                                          {kRotate, 1},
                                                          {kRelease, 1},
                                                          {kAppend, 1},
                                                          {kSync, 5},
                                                          {kAppend, 6}});
        switch (action) {
            case kPowerLoss:
                return end(true);
            case kProcessExit:
                return end(false);
            case kRotate:
                static_cast<void>(log_->rotate());
                break;
            case kRelease:
                release();
                break;
            case kSync:
                sync();
                break;
            case kAppend:
                append();
                break;
        }
        if (disk_.dead()) return end(true);
        if (log_->failed()) end(random_.below(2) == 0);
    }

    void append() {
        std::vector<std::string> payloads;
        std::vector<Record> batch;
        for (std::uint64_t n = 1 + random_.below(6); n > 0; --n) {
            std::string payload = fmt::format("{} ", ++written_);
            payload.resize(random_.below(random_.below(20) == 0 ? 5000 : 300),
                           static_cast<char>(random_.next()));
            payloads.push_back(std::move(payload));
        }
        for (const std::string& payload : payloads)
            batch.push_back({type_of(payload), payload});
        const Index next = log_->next_index();
        auto first = log_->append(batch);
        if (first) {
            ASSERT_EQ(*first, next);
            ASSERT_EQ(log_->next_index().value, next.value + batch.size());
        } else {
            ASSERT_EQ(log_->next_index(), next);
            if (!log_->failed() && !disk_.dead()) return;  // rejected, so must never appear
        }
        records_.insert(records_.end(), payloads.begin(), payloads.end());
    }

    void sync() {
        if (log_->sync()) confirmed_ = log_->next_index().value;
        ASSERT_LE(log_->durable_index(), log_->next_index());
    }

    void release() {
        const std::uint64_t before = 1 + random_.below(confirmed_);
        released_ = std::max(released_, before);
        if (log_->release({before})) {
            ASSERT_LE(log_->first_index().value, released_);
            first_ = log_->first_index().value;
        }
    }

    void end(bool power) {
        log_.reset();
        if (power || disk_.dead()) disk_.power_loss();
        reopen();
    }

    void reopen() {
        disk_.faults = faults_;
        for (int attempt = 0;; ++attempt) {
            if (attempt == 2) {  // without faults it must open
                disk_.faults = {};
                disk_.capacity = UINT64_MAX;
            }
            if (attempt < 2 && random_.below(8) == 0) disk_.die_after(1 + random_.below(5));
            std::vector<Entry> entries;
            std::vector<std::string> payloads;
            auto log = Wal::open(disk_, "d", options_, [&](const Entry& entry) {
                entries.push_back(entry);
                payloads.emplace_back(entry.payload);
                return Result<void>();
            });
            if (disk_.dead()) {
                if (log) log->reset();
                disk_.power_loss();
                if (!log) continue;
                log = Wal::open(disk_, "d", options_, [](const Entry&) { return Result<void>(); });
                if (!log) continue;
            }
            if (!log) {
                ASSERT_LT(attempt, 2) << log.error();
                continue;
            }
            log_ = std::move(*log);
            disk_.faults = faults_;
            return check(entries, payloads);
        }
    }

    void check(const std::vector<Entry>& entries, const std::vector<std::string>& payloads) {
        const std::uint64_t first = log_->first_index().value;
        const std::uint64_t next = log_->next_index().value;
        ASSERT_EQ(entries.size(), next - first);
        ASSERT_GE(first, first_) << "what was released came back";
        ASSERT_LE(first, released_) << "more was released than asked for";
        ASSERT_GE(next, confirmed_) << "a confirmed record is gone";
        ASSERT_LE(next, records_.size() + 1) << "a record was invented";
        for (std::size_t i = 0; i < entries.size(); ++i) {
            ASSERT_EQ(entries[i].index.value, first + i);
            ASSERT_EQ(payloads[i], records_[first + i - 1]);
            ASSERT_EQ(entries[i].type, type_of(payloads[i]));
        }
        if (log_->recovery().torn) ++torn;
        lost += records_.size() + 1 - next;
        records_.resize(next - 1);
        confirmed_ = next;
        first_ = first;
    }

    static std::uint8_t type_of(std::string_view payload) {
        return static_cast<std::uint8_t>(payload.size() * 7);
    }

    VirtualDisk disk_;
    Random random_;
    WalOptions options_;
    VirtualDisk::Faults faults_;
    std::unique_ptr<Wal> log_;
    std::vector<std::string> records_;  // possibly stored; 1-based log indexes
    std::uint64_t confirmed_ = 1;       // lower indexes must survive
    std::uint64_t released_ = 1;        // release requested below this
    std::uint64_t first_ = 1;           // release completed below this
    std::uint64_t written_ = 0;
};

TEST(WalCrash, NoConfirmedRecordIsLostAndNoneIsInvented) {
    const char* wanted = std::getenv("OUTRIDER_WAL_SEEDS");
    const std::uint64_t seeds = wanted == nullptr ? 1500 : std::strtoull(wanted, nullptr, 10);
    std::uint64_t torn = 0;
    std::uint64_t lost = 0;
    for (std::uint64_t seed = 1; seed <= seeds; ++seed) {
        SCOPED_TRACE(fmt::format("seed {}", seed));
        History history(seed);
        history.run(150);
        torn += history.torn;
        lost += history.lost;
        if (HasFatalFailure()) return;
    }
    // Check that the disk really did tear and lose writes.
    EXPECT_GT(torn, seeds / 4);
    EXPECT_GT(lost, seeds);
}

}  // namespace
}  // namespace outrider::wal::wal_crash_test
