// Shared ownership within one thread: the reference count is not atomic, so no other thread may copy a Ref.
#pragma once

#include <cstdint>
#include <utility>

namespace outrider {

class RefCounted {
  public:
    RefCounted() = default;
    RefCounted(const RefCounted&) = delete;
    RefCounted& operator=(const RefCounted&) = delete;
    virtual ~RefCounted() = default;

  protected:
    // Runs when the last Ref is gone. A pooled object overrides this to return to its pool.
    virtual void on_unused() { delete this; }

  private:
    template <typename T>
    friend class Ref;
    std::uint32_t refs_ = 0;
};

template <typename T>
class Ref {
  public:
    Ref() = default;
    explicit Ref(T* object) : object_(object) { retain(); }
    Ref(const Ref& other) : object_(other.object_) { retain(); }
    Ref(Ref&& other) noexcept : object_(std::exchange(other.object_, nullptr)) {}
    Ref& operator=(Ref other) noexcept {
        std::swap(object_, other.object_);
        return *this;
    }
    ~Ref() { release(); }

    T* get() const { return object_; }
    T* operator->() const { return object_; }
    T& operator*() const { return *object_; }
    explicit operator bool() const { return object_ != nullptr; }
    // True when no other Ref points to the object.
    bool is_unique() const { return object_ != nullptr && static_cast<RefCounted*>(object_)->refs_ == 1; }
    // The object may hold this very reference.
    void reset() { const Ref last = std::move(*this); }
    friend bool operator==(const Ref&, const Ref&) = default;

  private:
    void retain() {
        if (object_ != nullptr) ++static_cast<RefCounted*>(object_)->refs_;
    }
    void release() {
        if (object_ != nullptr && --static_cast<RefCounted*>(object_)->refs_ == 0)
            static_cast<RefCounted*>(object_)->on_unused();
    }
    T* object_ = nullptr;
};

}  // namespace outrider
