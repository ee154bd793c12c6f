// The counts that all clients of one shared store keep together. Any thread may use them.
#pragma once

#include <atomic>
#include <cstdint>

namespace outrider::idempotency {

struct SharedCounts {
    std::atomic<std::uint64_t> waiting{0};  // parked duplicates
    std::atomic<std::uint64_t> backlog{0};  // see Store::backlog()
    std::atomic<unsigned> tried{0};         // clients past their first connect
    std::atomic<unsigned> clients{0};
    std::atomic<unsigned> connected{0};  // clients with a ready backend
};

}  // namespace outrider::idempotency
