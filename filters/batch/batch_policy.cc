#include "filters/batch/batch_policy.h"

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace outrider::filters {
namespace {

// A call waits for more requests only if the "crowd" is at least this large. The crowd consists of the
// queue's current requests and the connections that are expected to send one soon (see batch_policy.h).
constexpr std::size_t kCrowdMin = 8;

// A call of this size already gets most of the benefit of batching.
constexpr std::size_t kWantedSizeMax = 8;

// Limits the number of connections that are tracked as likely to send another request.
constexpr std::size_t kExpectedMax = 256;

// An empty queue may forget its crowd after this time.
constexpr Duration kCrowdIdleMax = std::chrono::milliseconds(250);

constexpr Duration kSuspensionMax = std::chrono::seconds(10);

// A server counts as "quick" if a call takes less than this per request. A quick server gains more from
// larger calls than from keeping every endpoint busy.
constexpr Duration kQuickMember = std::chrono::milliseconds(1);

std::size_t divide_up(std::size_t members, std::size_t calls) {
    return (members + calls - 1) / calls;
}

std::size_t subtract_or_zero(std::size_t from, std::size_t amount) {
    return from - std::min(from, amount);
}

}  // namespace

bool BatchQueue::arrive(const Member& member, Instant now) {
    require(member.bytes <= limits_.bytes_max && member.items <= limits_.items_max, "a member fits a call");
    if (waiting_.size() >= limits_.waiting_max) return false;
    waiting_.push_back({.member = member, .since = now});
    concurrent_ |= present() > 1;

    crowd_ = present();
    const auto own = std::ranges::find(expected_.rbegin(), expected_.rend(), member.connection,
                                       [](const auto& one) { return one.first; });
    if (own == expected_.rend()) return true;

    // This connection has sent a new request after getting its response. Other connections are likely to do
    // the same soon if they got their responses at about the same time, or later. Add those connections to
    // the crowd.
    const auto follows = [from = own->second - kPatience](const auto& one) { return one.second > from; };
    expected_.erase(std::next(own).base());
    crowd_ += static_cast<std::size_t>(std::ranges::count_if(expected_, follows));
    return true;
}

void BatchQueue::responded(const void* connection, Instant now) {
    if (expected_.size() == kExpectedMax) expected_.pop_front();
    expected_.emplace_back(connection, now);
}

void BatchQueue::return_in_halves(std::span<const Member> members) {
    last_half_ += 2;
    for (std::size_t remaining = members.size(); remaining != 0; --remaining) {
        const std::size_t index = remaining - 1;
        const bool in_first_half = index < members.size() / 2;
        waiting_.push_front({.member = members[index], .half = in_first_half ? last_half_ - 1 : last_half_});
    }
}

void BatchQueue::cancel_request(MemberId id) {
    std::erase_if(waiting_, [id](const Waiting& one) { return one.member.id == id; });
}

Duration BatchQueue::longest_wait(Instant now) const {
    const auto oldest = std::ranges::find(waiting_, std::uint64_t{0}, &Waiting::half);
    return oldest == waiting_.end() ? Duration(0) : now - oldest->since;
}

std::size_t BatchQueue::free_calls() const {
    const std::size_t running = subtract_or_zero(calls_.size(), endpoints_.stranded_calls);
    const std::size_t cap = endpoints_.usable * limits_.in_flight_max.value_or(kCallsMax);
    const std::size_t below_cap = subtract_or_zero(cap, running);
    if (limits_.in_flight_max || waiting_.front().half != 0) return below_cap;

    const auto counts = [](const Call& call) { return call.slow_at.has_value(); };
    const auto counted = std::min(running, static_cast<std::size_t>(std::ranges::count_if(calls_, counts)));
    return std::min(below_cap, subtract_or_zero(usual_calls(), counted));
}

std::optional<Instant> BatchQueue::next_slow_call() const {
    if (limits_.in_flight_max) return std::nullopt;
    std::optional<Instant> first;
    for (const Call& call : calls_) {
        if (call.slow_at && (!first || *call.slow_at < *first)) first = call.slow_at;
    }
    return first;
}

bool BatchQueue::full() const {
    if (waiting_.front().half != 0 || waiting_.size() >= limits_.waiting_max) return true;
    std::size_t items = 0;
    std::uint64_t bytes = 0;
    return std::any_of(waiting_.begin(), waiting_.end(), [&](const Waiting& one) {
        items += one.member.items;
        bytes += one.member.bytes.value;
        return items >= limits_.items_max || bytes >= limits_.bytes_max.value;
    });
}

std::size_t BatchQueue::wanted_size() const {
    if (crowd_ < kCrowdMin || crowd_ <= members_in_flight_) return 1;
    const std::size_t calls = last_finished_ < quick_until_ ? 2 : std::max<std::size_t>(2, usual_calls());
    return std::min({kWantedSizeMax, crowd_ / calls, crowd_ - members_in_flight_});
}

std::size_t BatchQueue::even_size() const {
    const std::size_t free_endpoints = std::min(endpoints_.usable, free_calls());
    return std::min(divide_up(waiting_.size(), free_endpoints), divide_up(present(), endpoints_.usable));
}

std::optional<Instant> BatchQueue::next_deadline() const {
    if (present() == 0 && concurrent_) return last_finished_ + kCrowdIdleMax;
    if (waiting_.empty()) return std::nullopt;
    if (!may_send()) return next_slow_call();
    if (full()) return std::nullopt;
    if (limits_.linger != Duration(0)) return waiting_.front().since + limits_.linger;
    if (!ready_since_ || *ready_since_ < suspended_until_ || waiting_.size() >= wanted_size())
        return std::nullopt;
    // The call waits for kPatience after the latest arrival, but for at most twice that time in total.
    return std::clamp(waiting_.back().since, *ready_since_, *ready_since_ + kPatience) + kPatience;
}

std::vector<MemberId> BatchQueue::next(Instant now) {
    for (Call& call : calls_) {
        if (call.slow_at && *call.slow_at <= now) call.slow_at.reset();
    }

    ready_since_ = may_send() ? std::optional(ready_since_.value_or(now)) : std::nullopt;
    const std::optional<Instant> deadline = next_deadline();
    if (now < deadline.value_or(now)) return {};
    if (present() == 0) concurrent_ = false;
    if (!ready_since_) return {};

    ready_since_.reset();
    update_suspension(/*waited=*/deadline.has_value(), now);
    return take_call(now);
}

void BatchQueue::update_suspension(bool waited, Instant now) {
    const bool few = waiting_.size() < kCrowdMin / 2;
    if (waited && (few || now >= waiting_.back().since + kPatience)) {
        suspended_until_ = now + suspension_;
        suspension_ = std::min(4 * suspension_ + kPatience, kSuspensionMax);
    } else if (waiting_.size() >= wanted_size() && wanted_size() > 1) {
        suspended_until_ = now;
        suspension_ = {};
    }
}

std::vector<MemberId> BatchQueue::take_call(Instant now) {
    const std::size_t size = std::max(wanted_size(), even_size());
    std::vector<MemberId> call;
    std::size_t items = 0;
    std::uint64_t bytes = 0;
    const std::uint64_t half = waiting_.front().half;
    while (!waiting_.empty() && waiting_.front().half == half && (half != 0 || call.size() < size)) {
        const Member& member = waiting_.front().member;
        items += member.items;
        bytes += member.bytes.value;
        if (items > limits_.items_max || bytes > limits_.bytes_max.value) break;
        call.push_back(member.id);
        waiting_.pop_front();
    }

    binding_limit_ = Limit::kInFlight;
    if (bytes > limits_.bytes_max.value) binding_limit_ = Limit::kBytes;
    if (items > limits_.items_max) binding_limit_ = Limit::kItems;

    calls_.push_back({.began = now, .slow_at = now + std::max(kSlowMin, kSlowFactor * last_duration_)});
    members_in_flight_ += call.size();
    return call;
}

void BatchQueue::finished(std::size_t members, Instant began, Instant now, bool responded) {
    const auto call = std::ranges::find(calls_, began, &Call::began);
    require(call != calls_.end(), "a batch call must end exactly once");
    calls_.erase(call);
    if (responded && began >= last_began_) {
        last_began_ = began;
        last_duration_ = now - began;
    }
    members_in_flight_ -= members;
    last_finished_ = now;
    if (now - began < kQuickMember * static_cast<int>(members)) quick_until_ = now + std::chrono::seconds(1);
}

}  // namespace outrider::filters
