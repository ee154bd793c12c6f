#include "proxy/request/body_queue.h"

#include <vector>

namespace outrider::proxy {
namespace {

// Once the oldest body with a reservation has been uploading for this long, waiting bodies may exceed the
// usual limit on reservations, provided that memory is free. This keeps a slow body from blocking others. It
// also prevents a deadlock: if a proxy in front sends two bodies over one connection, it may be unable to
// finish the reserved body until the waiting body is read.
constexpr Duration kStalledAfter = std::chrono::seconds(1);

// A peer's bodies may wait again once none of them has stalled or been refused for this long.
constexpr Duration kPeerBlockedFor = std::chrono::seconds(10);

// Returns true if memory use can grow by `bytes` and still stay below the eviction level by a margin of one
// eighth of the budget. The margin protects other requests: a body with a reservation is never evicted, so
// they would be evicted instead.
bool has_spare_room(const Budget& budget, std::size_t bytes) {
    return !budget.above(Budget::Level::kEviction, static_cast<std::size_t>(budget.bytes_max()) / 8 + bytes);
}

}  // namespace

bool BodyQueue::fits(const Reservation& reservation, std::size_t bytes) const {
    const std::size_t others = reserved_ - reservation.bytes;
    return others == 0 || others + bytes <= loop_.budget().worker_share() / 4;
}

bool BodyQueue::reserve_or_wait(Reader& reader, std::size_t bytes) {
    reader.wanted_ = bytes;
    if (has_room(reader.reservation_, bytes)) {
        grant(reader);
        return true;
    }

    // Give up the current reservation while waiting. Otherwise, readers with partial reservations could
    // deadlock.
    reader.since_ = loop_.now();
    waiting_.push_back(reader);
    resize(reader.reservation_, 0);
    return false;
}

void BodyQueue::resize(Reservation& reservation, std::size_t bytes) {
    reserved_ = reserved_ - reservation.bytes + bytes;
    reservation.bytes = bytes;
    if (!waiting_.empty()) loop_.timers().schedule(*this, std::min(deadline(), loop_.now()));
}

void BodyQueue::on_received(Reader& reader, std::size_t bytes) {
    reader.received_at_ = loop_.now();
    reader.bytes_since_progress_ += bytes;
    if (reader.bytes_since_progress_ < kProgressBytes) return;
    reader.progress_at_ = loop_.now();
    reader.bytes_since_progress_ = 0;
}

BodyQueue::Reader* BodyQueue::find_too_slow(Instant now) {
    for (Reader& reader : reading_) {
        if (now - reader.progress_at_ >= kProgressTime) return &reader;
    }
    return nullptr;
}

bool BodyQueue::blocks_its_peer(const Reader& waiter) const {
    return !blocked_peers_.empty() && blocked_peers_.contains(waiter.multiplexing_peer());
}

void BodyQueue::find_blocked_peers(Instant now) {
    std::erase_if(blocked_peers_, [now](const auto& peer) { return now >= peer.second; });
    std::map<std::string_view, Instant> received_at;
    for (const Reader& reader : reading_) {
        Instant& latest = received_at[reader.multiplexing_peer()];
        latest = std::max(latest, reader.received_at_);
    }
    for (const auto& [peer, latest] : received_at) {
        if (!peer.empty() && now - latest >= kStalledAfter)
            blocked_peers_[std::string(peer)] = now + kPeerBlockedFor;
    }
}

// More reservations would not help such a peer, because it may be unable to send their bodies too.
bool BodyQueue::peer_has_stalled_body(const Reader& waiter, Instant now) {
    const std::string_view peer = waiter.multiplexing_peer();
    if (peer.empty()) return false;
    for (const Reader& reader : reading_) {
        if (now - reader.received_at_ >= kStalledAfter && reader.multiplexing_peer() == peer) return true;
    }
    return false;
}

void BodyQueue::refuse_blocking_waiters(Instant now) {
    if (blocked_peers_.empty()) return;

    // A callback may end any reader, so those to refuse move to a list of their own first.
    std::vector<Reader*> blocking;
    for (Reader& waiter : waiting_) {
        if (blocks_its_peer(waiter)) blocking.push_back(&waiter);
    }
    List<Reader> refused;
    for (Reader* const waiter : blocking) {
        blocked_peers_.find(waiter->multiplexing_peer())->second = now + kPeerBlockedFor;
        refused.push_back(*waiter);
    }
    while (Reader* const waiter = refused.front())
        expire(*waiter);
}

void BodyQueue::grant(Reader& reader) {
    reader.since_ = loop_.now();
    reader.received_at_ = loop_.now();
    reader.progress_at_ = loop_.now();
    reading_.push_back(reader);
    resize(reader.reservation_, reader.wanted_);
}

void BodyQueue::expire(Reader& reader) {
    reader.leave_list();
    resize(reader.reservation_, 0);
    reader.on_expired();
}

void BodyQueue::on_timeout(Instant now) {
    find_blocked_peers(now);
    while (Reader* const first = waiting_.front()) {
        const Reader* const oldest = reading_.front();
        const bool stalls = oldest != nullptr && now - oldest->since_ >= kStalledAfter;
        if (fits(first->reservation_, first->wanted_) ||
            (stalls && !blocks_its_peer(*first) && !peer_has_stalled_body(*first, now) &&
             has_spare_room(loop_.budget(), first->wanted_))) {
            grant(*first);
            first->on_reserved();
        } else if (now - first->since_ >= kWaitMax) {
            expire(*first);
        } else if (Reader* const slow = find_too_slow(now)) {
            expire(*slow);
        } else {
            // Poll, because the queue is not notified when memory becomes available or when a reader leaves.
            loop_.schedule(*this, std::chrono::milliseconds(250));
            refuse_blocking_waiters(now);
            return;
        }
    }
}

}  // namespace outrider::proxy
