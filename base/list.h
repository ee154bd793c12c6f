// An intrusive doubly linked list. It never allocates, and a destroyed object unlinks itself.
//
// An object is in at most one list. Adding an object removes it from its current list.
#pragma once

namespace outrider {

// List elements derive from this class.
class Linked {
  public:
    Linked() = default;
    Linked(const Linked&) = delete;
    Linked& operator=(const Linked&) = delete;

    bool in_list() const { return next_ != this; }
    void leave_list() {
        previous_->next_ = next_;
        next_->previous_ = previous_;
        previous_ = next_ = this;
    }

  protected:
    ~Linked() { leave_list(); }

  private:
    template <typename T>
    friend class List;
    void put_before(Linked& other) {
        if (&other == this) return;
        leave_list();
        previous_ = other.previous_;
        next_ = &other;
        previous_->next_ = other.previous_ = this;
    }

    Linked* previous_ = this;  // circular: no null checks
    Linked* next_ = this;
};

template <typename T>
class List {
  public:
    bool empty() const { return !ends_.in_list(); }
    // Null when the list is empty.
    T* front() { return empty() ? nullptr : static_cast<T*>(ends_.next_); }
    T* back() { return empty() ? nullptr : static_cast<T*>(ends_.previous_); }
    void push_front(T& object) { static_cast<Linked&>(object).put_before(*ends_.next_); }
    void push_back(T& object) { static_cast<Linked&>(object).put_before(ends_); }

    // The current element must stay linked until the iterator advances.
    class Iterator {
      public:
        explicit Iterator(Linked* at) : at_(at) {}
        T& operator*() const { return *static_cast<T*>(at_); }
        Iterator& operator++() {
            at_ = at_->next_;
            return *this;
        }
        bool operator==(const Iterator&) const = default;

      private:
        Linked* at_;
    };
    Iterator begin() { return Iterator(ends_.next_); }
    Iterator end() { return Iterator(&ends_); }

  private:
    struct Ends final : Linked {};
    Ends ends_;
};

}  // namespace outrider
