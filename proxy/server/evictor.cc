#include "proxy/server/evictor.h"

#include <algorithm>

#include <malloc.h>

#include "base/http/accepted_connection.h"
#include "base/log.h"
#include "base/log_throttle.h"

namespace outrider::proxy {
namespace {

constexpr Duration kSearchPause = std::chrono::milliseconds(50);
constexpr Duration kPeerCostAgeMax = std::chrono::milliseconds(250);

std::int64_t held_bytes(const Budget& budget) {
    return budget.bytes() + budget.unread_bytes();
}

}  // namespace

Evictor::Evictor(uv::Loop& loop, IdleEvictions& idle_evictions, std::function<Candidates()> list)
    : loop_(loop), idle_evictions_(idle_evictions), list_(std::move(list)) {
    loop_.set_evictor([this] { make_room(); });
}

void Evictor::make_room() {
    // A search for requests to evict visits every connection and stream, so it is expensive. Each search
    // therefore frees `batch_bytes` more than necessary. If a search has not freed enough, it is repeated
    // only after a pause, or once memory use has grown by half of `batch_bytes`.
    const Budget& budget = loop_.budget();
    const std::int64_t batch_bytes = budget.bytes_max() / 32;
    if (scheduled() && held_bytes(budget) - bytes_at_pause_ < batch_bytes / 2) return;

    const Candidates candidates = rank();
    std::optional<double> peer_cost = highest_cost_of_peers();

    // Normally, this worker leaves the eviction to another worker whose requests cost much more. But that
    // worker may not get CPU time for a while. So if memory is urgently needed, and this worker uses most of
    // its share of the budget, set `peer_cost` to 0. This worker then evicts regardless of the others.
    const bool holds_most = 4 * static_cast<std::size_t>(held_bytes(budget)) > 3 * budget.worker_share();
    const bool is_urgent = budget.free_bytes() < budget.bytes_max() / 8 + batch_bytes;
    if (holds_most && is_urgent) peer_cost = 0;

    // `peer_cost` is empty if another worker has not reported its costs recently. Once the budget is
    // exceeded, do not wait for that report.
    if (!peer_cost && budget.free_bytes() < 0) peer_cost = 0;

    const bool is_overfull = budget.free_bytes() < 0;
    auto next = candidates.begin();
    while (next != candidates.end() && peer_cost && 2 * next->cost() >= *peer_cost &&
           budget.needs_eviction(static_cast<std::size_t>(batch_bytes))) {
        evict(*next);
        ++next;
    }
    highest_cost_ = next != candidates.end() ? next->cost() : 0;

    // If the budget was exceeded, more input is probably still arriving. That input needs room until memory
    // use is measured again. So keep evicting until a quarter of the budget is free, but evict only requests
    // that have unread input.
    if (is_overfull && next != candidates.begin()) {
        for (; next != candidates.end() && budget.free_bytes() < budget.bytes_max() / 4; ++next) {
            if (next->has_unread_input) evict(*next);
        }
    }

    // Return the freed memory to the system. It may be needed for kernel buffers or by another worker, and
    // neither can use this worker's heap.
    if (evicted_since_trim_ > budget.worker_share() / 8) {
        evicted_since_trim_ = 0;
        ::malloc_trim(0);
    }

    bytes_at_pause_ = held_bytes(budget);
    if (budget.needs_eviction()) {
        loop_.schedule(*this, kSearchPause);
    } else {
        loop_.cancel(*this);
    }
}

Evictor::Candidates Evictor::rank() {
    Candidates candidates = list_();
    const Budget& budget = loop_.budget();
    const auto used_bytes = static_cast<std::size_t>(budget.bytes());
    http::rank_for_eviction(candidates, http::bytes_to_spare(candidates, used_bytes, budget.worker_share()));
    highest_cost_ = candidates.empty() ? 0 : candidates.front().cost();
    ranked_at_ = loop_.now();
    return candidates;
}

// Returns the highest eviction cost among the other workers, or nullopt if one of them has not ranked its
// requests recently. Also asks another worker to rank its requests now if its ranking is stale, or if its
// highest cost exceeds this worker's.
std::optional<double> Evictor::highest_cost_of_peers() {
    std::optional<double> highest = 0;
    for (Evictor* const peer : peers_) {
        const bool stale = peer->ranked_at_.load() < loop_.now() - kPeerCostAgeMax;
        const double cost = peer->highest_cost_;
        highest = stale || !highest ? std::nullopt : std::optional(std::max(*highest, cost));
        if ((!stale && cost <= highest_cost_) || peer->asked_to_rank_.exchange(true)) continue;
        peer->loop_.post([peer] {
            peer->asked_to_rank_ = false;
            peer->rank();
            peer->loop_.cancel(*peer);
        });
    }
    return highest;
}

void Evictor::evict(const http::EvictionCandidate& candidate) {
    // Spare a connection that was chosen only for being idle, if a new request has arrived on it since.
    if (candidate.buffered_bytes == 0 && candidate.connection->next_request_arrived()) return;

    evicted_since_trim_ += candidate.bytes();
    const uv::Loop::Event event(loop_);
    const std::string client = candidate.connection->transport().peer().ip();
    const std::optional<std::string> route = candidate.connection->evict(candidate.stream);
    if (!route) {
        if (candidate.is_idle) idle_evictions_.record(IdleEvictions::Reason::kMemory, loop_.now());
        return;
    }

    ++evicted_;
    recent_.record({.client = client, .route = *route}, loop_.now());
    static LogThrottle throttle;
    if (throttle.allows(loop_.now())) {
        log_warning(
            "memory is running out, so requests waiting for slow clients are being aborted, such as one from "
            "{}; raise the memory limit if these clients are legitimate",
            client);
    }
}

}  // namespace outrider::proxy
