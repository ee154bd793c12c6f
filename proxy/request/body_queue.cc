#include "proxy/request/body_queue.h"

namespace outrider::proxy {
namespace {

// Slow bodies must not keep others waiting while memory is free. Besides, a front proxy may be unable to
// deliver a reserved body until a waiting one moves, because both share its client's connection.
constexpr Duration kStalledAfter = std::chrono::seconds(1);

bool is_half_free(const Budget& budget, std::size_t more_bytes) {
    return !budget.above(Budget::Level::kFull, static_cast<std::size_t>(budget.bytes_max()) / 2 + more_bytes);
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

    // Readers that waited with a smaller reservation could block each other.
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

void BodyQueue::grant(Reader& reader) {
    reader.since_ = loop_.now();
    reading_.push_back(reader);
    resize(reader.reservation_, reader.wanted_);
}

void BodyQueue::expire(Reader& reader) {
    reader.leave_list();
    resize(reader.reservation_, 0);
    reader.on_expired();
}

void BodyQueue::on_timeout(Instant now) {
    while (Reader* const first = waiting_.front()) {
        Reader* const slowest = reading_.front();
        const bool stalls = slowest != nullptr && now - slowest->since_ >= kStalledAfter;
        if (fits(first->reservation_, first->wanted_) ||
            (stalls && is_half_free(loop_.budget(), first->wanted_))) {
            grant(*first);
            first->on_reserved();
        } else if (now - first->since_ >= kWaitMax) {
            expire(*first);
        } else if (slowest != nullptr && now - slowest->since_ >= kReadMax) {
            expire(*slowest);
        } else {
            // Nothing reports that the budget has grown, or that the first reader has left.
            loop_.schedule(*this, std::chrono::milliseconds(250));
            return;
        }
    }
}

}  // namespace outrider::proxy
