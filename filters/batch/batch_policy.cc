#include "filters/batch/batch_policy.h"

#include <algorithm>

#include "base/check.h"

namespace outrider::policy {

BatchQueue::Arrival BatchQueue::arrive(const Member& member, Instant now) {
    if (member.bytes > limits_.bytes_max || member.items > limits_.items_max) return Arrival::kTooLarge;
    if (waiting_.size() >= limits_.waiting_max) return Arrival::kFull;
    waiting_.push_back({.member = member, .since = now});
    return Arrival::kQueued;
}

void BatchQueue::return_in_halves(std::span<const Member> members) {
    last_half_ += 2;
    for (std::size_t i = members.size(); i-- != 0;)
        waiting_.push_front({.member = members[i], .half = last_half_ - (i < members.size() / 2 ? 1 : 0)});
}

void BatchQueue::cancel_request(MemberId id) {
    std::erase_if(waiting_, [id](const Waiting& one) { return one.member.id == id; });
}

// True if waiting cannot make the next call larger.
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

std::optional<Instant> BatchQueue::next_deadline() const {
    if (!may_send() || limits_.linger == Duration(0) || full()) return std::nullopt;
    return waiting_.front().since + limits_.linger;
}

std::vector<MemberId> BatchQueue::next(Instant now) {
    if (!may_send() || now < next_deadline().value_or(now)) return {};
    std::vector<MemberId> call;
    std::size_t items = 0;
    std::uint64_t bytes = 0;
    const std::uint64_t half = waiting_.front().half;
    while (!waiting_.empty() && waiting_.front().half == half) {
        const Member& member = waiting_.front().member;
        items += member.items;
        bytes += member.bytes.value;
        if (items > limits_.items_max || bytes > limits_.bytes_max.value) break;
        call.push_back(member.id);
        waiting_.pop_front();
    }
    ++in_flight_;
    return call;
}

void BatchQueue::finished() {
    require(in_flight_ != 0, "a batch call must end exactly once");
    --in_flight_;
}

}  // namespace outrider::policy
