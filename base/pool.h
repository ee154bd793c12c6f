// A pool recycles objects, so that a request allocates nothing. Each pool belongs to one thread.
//
// AddressSanitizer cannot detect the use of a pooled object, so OUTRIDER_POOLS=OFF disables pooling.
#pragma once

#include <cstddef>
#include <vector>

namespace outrider {

template <typename T>
class Pool {
  public:
    static constexpr std::size_t kKeptMax = 1024;  // further objects are deleted

    Pool() = default;
    Pool(const Pool&) = delete;
    Pool& operator=(const Pool&) = delete;
    ~Pool() {
        for (T* const object : free_)
            delete object;
    }

    // `make` creates an object when the pool is empty.
    template <typename Make>
    T* take(Make&& make) {
        if (free_.empty()) return make();
        T* const object = free_.back();
        free_.pop_back();
        return object;
    }
    void give(T* object) {
#ifndef OUTRIDER_NO_POOLS
        if (free_.size() < kKeptMax) {
            free_.push_back(object);
            return;
        }
#endif
        delete object;
    }

  private:
    std::vector<T*> free_;
};

}  // namespace outrider
