#include "filters/idempotency/redis_waiting.h"

#include <algorithm>

#include "base/uv/acceptor.h"

namespace outrider::idempotency {

using namespace std::chrono_literals;

namespace {
constexpr Duration kPollFirst = 250ms;
constexpr Duration kPollMax = 1s;
}  // namespace

std::optional<Verdict> common_verdict(const ArriveReply& reply, Instant now) {
    if (const auto* replay = std::get_if<Replay>(&reply)) return *replay;
    if (const auto* unknown = std::get_if<Unknown>(&reply))
        return OutcomeUnknown{unknown->why, now + unknown->window_left, unknown->former_key};
    if (std::holds_alternative<OtherCredentials>(reply)) return OtherCredentials{};
    if (const auto* done = std::get_if<DoneWithoutAnswer>(&reply))
        return Conflict{ConflictWhy::kDoneNotReplayable, done->status};
    return std::nullopt;
}

class RedisWaiting::Line final : public Timer {
  public:
    Line(RedisWaiting& owner, const Digest& of) : key(of), owner_(owner) {}

    // When it asks by itself: soon after the lease has passed, or when the channel may have lost something.
    void arm(Instant now) {
        const Duration jittered = poll / 2 + Duration(static_cast<std::int64_t>(owner_.random_.below(
                                                 static_cast<std::uint64_t>(poll.count()))));
        poll = std::min(kPollMax, poll * 2);
        Duration wait = jittered;
        if (lease_end > now) wait = std::min(wait, lease_end - now + 1ms);
        owner_.loop_.schedule(*this, wait);
    }

    const Digest key;
    std::deque<RedisQuestionRef> waiters;  // first come first
    bool asking = false;
    bool again = false;   // told something while asking
    bool failed = false;  // the last question had no answer
    Instant lease_end{};
    Duration poll = kPollFirst;

  private:
    void on_timeout(Instant) override { owner_.ask(*this); }
    RedisWaiting& owner_;
};

RedisWaiting::RedisWaiting(uv::Loop& loop, const config::StoreSettings& settings, const RedisScripts& scripts,
                           RedisMaster& master, RedisReport& report, std::atomic<std::uint64_t>& waiting,
                           Listener& owner)
    : loop_(loop),
      waiting_max_(settings.max_waiting),
      waiting_(waiting),
      owner_(owner),
      random_(uv::random_seed()),
      list_(settings.max_waiting),
      notices_(loop, settings, scripts, master, report, *this) {}

RedisWaiting::~RedisWaiting() {
    waiting_ -= waiters_.size();
}

RedisWaiting::Line* RedisWaiting::line_of(const Digest& key) {
    const auto found = lines_.find(key);
    return found == lines_.end() ? nullptr : found->second.get();
}

bool RedisWaiting::park(const RedisQuestionRef& question, const InFlight& found) {
    if (waiting_.fetch_add(1) >= waiting_max_) {
        --waiting_;
        return false;
    }
    const auto id = list_.park(found.key, question->wait_end());
    if (!id) {
        --waiting_;
        return false;
    }
    question->waiter = *id;
    question->waited = true;
    question->awaited = found.key;
    waiters_.emplace(*id, question);
    std::unique_ptr<Line>& line = lines_[found.key];
    const bool fresh = line == nullptr;
    if (fresh) line = std::make_unique<Line>(*this, found.key);
    line->waiters.push_back(question);
    line->lease_end = loop_.now() + found.lease_left;
    if (fresh) {
        line->arm(loop_.now());
        notices_.watch(found.key);
    }
    arm();
    return true;
}

void RedisWaiting::remove(RedisQuestion& question) {
    if (!question.waiter) return;
    const Digest key = question.awaited;
    list_.leave(*question.waiter);
    Line* const line = line_of(key);
    if (line != nullptr) {  // mostly the first
        auto& waiters = line->waiters;
        waiters.erase(std::find_if(waiters.begin(), waiters.end(),
                                   [&](const RedisQuestionRef& each) { return each.get() == &question; }));
    }
    const auto id = *std::exchange(question.waiter, std::nullopt);
    --waiting_;
    waiters_.erase(id);  // `question` may be gone
    if (line == nullptr || !line->waiters.empty()) return;
    lines_.erase(key);
    notices_.unwatch(key);
}

void RedisWaiting::ask(Line& line) {
    if (line.asking) {
        line.again = true;
        return;
    }
    line.again = false;
    if (owner_.ask_again(line.waiters.front())) {
        line.asking = true;
        loop_.cancel(line);
    } else {
        line.failed = true;
        line.arm(loop_.now());
    }
}

void RedisWaiting::on_told(const Digest& key) {
    if (Line* const line = line_of(key)) ask(*line);
}

// Another key has taken the operation over, so the request waits for that key.
void RedisWaiting::move(const RedisQuestionRef& question, const InFlight& found) {
    if (!question->waiter) return;
    remove(*question);
    if (!park(question, found)) owner_.answer(*question, Conflict{ConflictWhy::kInFlight, 0});
}

void RedisWaiting::heard(const RedisQuestionRef& question, const ArriveReply& reply) {
    const Digest key = question->awaited;
    Line* line = line_of(key);
    if (line == nullptr) return;
    line->asking = false;
    line->failed = false;
    const auto* const in_flight = std::get_if<InFlight>(&reply);
    const bool claimed = std::holds_alternative<Claimed>(reply);
    if (in_flight != nullptr ? in_flight->key == key : claimed && question->request.key == key) {
        // The line's key is in flight, perhaps for the request that just asked: the others wait for it.
        if (in_flight != nullptr) line->lease_end = loop_.now() + in_flight->lease_left;
        line->again ? ask(*line) : line->arm(loop_.now());
        return;
    }
    if (in_flight != nullptr) {
        move(question, *in_flight);
    } else if (const auto verdict = common_verdict(reply, loop_.now())) {
        // The same for all who would have asked the same.
        std::vector<RedisQuestionRef> all;
        for (const RedisQuestionRef& each : line->waiters) {
            if (each->request == question->request && each->policy.on_unknown == question->policy.on_unknown)
                all.push_back(each);
        }
        for (const RedisQuestionRef& each : all)
            remove(*each);
        for (const RedisQuestionRef& each : all)
            owner_.answer(*each, *verdict);
    } else if (!claimed) {
        remove(*question);
        owner_.answer(*question, Mismatch{});
    }
    // The reply does not hold for the requests that are left.
    line = line_of(key);
    if (line != nullptr) ask(*line);
}

void RedisWaiting::failed(const RedisQuestion& question) {
    Line* const line = line_of(question.awaited);
    if (line == nullptr) return;
    line->asking = false;
    line->failed = true;
    line->arm(loop_.now());
}

void RedisWaiting::on_timeout(Instant now) {
    std::vector<std::pair<RedisQuestionRef, Verdict>> over;
    for (const WaiterId id : list_.time_out(now)) {
        const RedisQuestionRef question = waiters_.at(id);
        const Line* const line = line_of(question->awaited);
        const bool unreachable = line != nullptr && line->failed;
        Verdict verdict = Conflict{ConflictWhy::kWaitedTooLong, 0};
        if (unreachable) verdict = StoreFailed{};
        remove(*question);
        over.emplace_back(question, verdict);
    }
    for (const auto& [question, verdict] : over)
        owner_.answer(*question, verdict);
    arm();
}

void RedisWaiting::arm() {
    const auto next = list_.next_deadline();
    if (!next) return;
    if (!scheduled() || deadline() > *next) loop_.schedule(*this, *next - loop_.now());
}

}  // namespace outrider::idempotency
