// Counts requests across all workers, for the limits that apply to the whole
// process (max_requests, max_pending).
//
// Each worker writes its own cell, so counting takes no lock and shares no cache line. A check reads all
// cells. Workers that check at the same instant may each exceed the limit by one.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <utility>
#include <vector>

namespace outrider::proxy {

// Each worker has its own SharedCount, which points to the shared cells. Call attach() first.
class SharedCount {
  public:
    struct alignas(64) Cell {
        std::atomic<std::uint32_t> value{0};
    };

    using Cells = std::vector<Cell>;  // one for each worker

    // Makes this object write the cell at index `worker`, and copies the worker's current count
    // into that cell.
    void attach(std::shared_ptr<Cells> cells, unsigned worker) {
        cells_ = std::move(cells);
        cell_ = &(*cells_)[worker];
        set(own_);
    }

    void increment() { set(own_ + 1); }
    void decrement() { set(own_ - 1); }

    // Returns this worker's part of the count.
    std::uint32_t own() const { return own_; }

    // Returns true if the sum over all workers is at least `max`. A `max` of 0 means no limit.
    bool has_reached(std::uint32_t max) const {
        if (max == 0) return false;
        std::uint64_t total = 0;
        for (const Cell& cell : *cells_)
            total += cell.value.load(std::memory_order_relaxed);
        return total >= max;
    }

  private:
    void set(std::uint32_t count) {
        own_ = count;
        cell_->value.store(count, std::memory_order_relaxed);
    }

    std::shared_ptr<Cells> cells_;
    Cell* cell_ = nullptr;
    std::uint32_t own_ = 0;
};

}  // namespace outrider::proxy
