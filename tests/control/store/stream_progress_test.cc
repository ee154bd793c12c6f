#include "control/store/stream_progress.h"

#include <algorithm>
#include <vector>

#include <gtest/gtest.h>

#include "base/random.h"
#include "tests/base/draw.h"
#include "tests/control/store/commands.h"

namespace outrider::store::test::stream_progress_test {
namespace {

using Kind = WatchBatch::Kind;

// Acts as both the shell and the client of one stream, and checks each notification against all writes.
class Stream {
  public:
    explicit Stream(std::uint64_t seed) : random_(seed) {}

    void act() {
        enum Action { kCreate, kCancel, kRequestProgress, kProgressRound, kCompact, kWrite, kDeliver };
        const Action action = draw_case<Action>(random_, {{kCreate, 1},
                                                          {kCancel, 1},
                                                          {kRequestProgress, 1},
                                                          {kProgressRound, 1},
                                                          {kCompact, 1},
                                                          {kWrite, 3},
                                                          {kDeliver, 8}});
        switch (action) {
            case kCreate:
                return create();
            case kCancel:
                return cancel();
            case kRequestProgress:
                requested_ = true;
                return notify(progress_.request(hub_, watches_));
            case kProgressRound:
                return hub_.progress_round();
            case kCompact:
                if (random_.below(8) == 0) driver_(CompactRequest{revision()});
                return;
            case kWrite:
                return write(key());
            case kDeliver:
                deliver();
        }
    }

    // Watched keys no longer change, so only the progress logic can complete a pending request.
    void finish() {
        for (std::int64_t i = 0; i < kAhead; ++i)
            write("unwatched");
        while (deliver()) {
        }
        EXPECT_FALSE(requested_) << "a request got no notification";
    }

    int notifications = 0;

  private:
    static constexpr std::int64_t kAhead = 6;
    struct Position {
        std::string key;
        Revision next;  // where the client would resume
    };

    Revision revision() const { return driver_.store->revision(); }
    std::string key() { return std::string(1, static_cast<char>('a' + random_.below(4))); }

    void write(const std::string& key) {
        hub_.applied(driver_(put(key, "value")).events);
        writes_[key].push_back(revision());
    }

    void create() {
        WatchRequest request;
        request.range.key = key();
        request.start =
            std::max(Revision{1}, revision() + kAhead + -static_cast<std::int64_t>(random_.below(20)));
        request.progress_notify = random_.below(2) == 0;
        positions_[++last_id_] = {request.range.key, request.start};
        watches_[last_id_] = *hub_.add(*driver_.store, request);
    }

    void cancel() {
        if (watches_.empty()) return;
        hub_.remove(watches_.begin()->second);
        leave(watches_.begin()->first);
    }

    void leave(std::int64_t watch_id) {
        watches_.erase(watch_id);
        positions_.erase(watch_id);
        notify(progress_.settle(hub_, *driver_.store, watches_, watch_id));
    }

    bool deliver() {
        const auto id = hub_.next_ready();
        if (!id) return false;
        const std::int64_t watch_id =
            std::find_if(watches_.begin(), watches_.end(), [&](auto w) { return w.second == *id; })->first;
        const WatchBatch batch = hub_.poll(*driver_.store, *id);
        if (batch.kind == Kind::kCancelled) leave(watch_id);
        for (const WatchBatch::Event& event : batch.events) {
            advance(positions_[watch_id], event.record->mod() + -1);
            positions_[watch_id].next = event.record->mod() + 1;
        }
        if (batch.kind != Kind::kProgress) return true;
        if (progress_.awaits(watch_id))
            notify(progress_.settle(hub_, *driver_.store, watches_, watch_id));
        else
            advance(positions_[watch_id], batch.revision);
        return true;
    }

    void notify(bool due) {
        if (!due) return;
        EXPECT_TRUE(std::exchange(requested_, false));
        ++notifications;
        for (auto& [watch_id, position] : positions_)
            advance(position, revision());
    }

    void advance(Position& position, Revision delivered) {
        EXPECT_GE(delivered + 1, position.next) << "a client that resumes gets events twice";
        for (const Revision written : writes_[position.key])
            EXPECT_FALSE(position.next <= written && written <= delivered) << "lost " << written.value;
        position.next = delivered + 1;
    }

    Random random_;
    Driver driver_;
    WatchHub hub_{{.watchers_max = 1000, .batch_bytes = 10, .scan_max = 3}};
    StreamProgress progress_;
    StreamProgress::Watches watches_;
    std::map<std::int64_t, Position> positions_;
    std::map<std::string, std::vector<Revision>> writes_;
    std::int64_t last_id_ = 0;
    bool requested_ = false;
};

TEST(StreamProgress, AClientThatResumesAfterAnyNotificationLosesNothingAndRepeatsNothing) {
    int notifications = 0;
    for (std::uint64_t seed = 1; seed <= 300 && !HasFailure(); ++seed) {
        SCOPED_TRACE(seed);
        Stream stream(seed);
        for (int i = 0; i < 300; ++i)
            stream.act();
        stream.finish();
        notifications += stream.notifications;
    }
    EXPECT_GT(notifications, 600);
}

}  // namespace
}  // namespace outrider::store::test::stream_progress_test
