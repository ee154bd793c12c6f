// Ref is an intrusive smart pointer for shared ownership within one thread. The reference count is not
// atomic, so no other thread may copy or destroy a Ref.
#pragma once

#include <cstdint>
#include <utility>

namespace outrider {

// An object that Refs point to derives from this class.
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

    // Adds a reference to `object`, which may be null or may have other references already.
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

    // Returns whether this is the object's only reference. A null Ref returns false.
    bool is_unique() const { return object_ != nullptr && static_cast<RefCounted*>(object_)->refs_ == 1; }

    // Drops the reference. The Ref becomes null first, so it may be a member of the object that is freed.
    void reset() { const Ref last = std::move(*this); }

    friend bool operator==(const Ref&, const Ref&) = default;

  private:
    void retain() {
        if (object_ != nullptr) ++static_cast<RefCounted*>(object_)->refs_;
    }
    void release() {
        if (object_ == nullptr) return;
        RefCounted& counted = *object_;
        --counted.refs_;
        if (counted.refs_ == 0) counted.on_unused();
    }

    T* object_ = nullptr;
};

}  // namespace outrider
