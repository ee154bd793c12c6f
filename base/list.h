// An intrusive doubly linked list. The list neither allocates nor owns its elements, and an element that is
// destroyed unlinks itself.
//
// An element is in at most one list. Adding an element removes it from its current list.
#pragma once

namespace outrider {

// List elements derive from this class.
class Linked {
  public:
    Linked() = default;
    Linked(const Linked&) = delete;
    Linked& operator=(const Linked&) = delete;

    bool in_list() const { return next_ != this; }

    // Does nothing if the element is in no list.
    void leave_list() {
        previous_->next_ = next_;
        next_->previous_ = previous_;
        previous_ = this;
        next_ = this;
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
        previous_->next_ = this;
        other.previous_ = this;
    }

    // The list is circular, and an unlinked element points to itself. So no pointer is ever null.
    Linked* previous_ = this;
    Linked* next_ = this;
};

// `T` must derive from Linked.
template <typename T>
class List {
  public:
    bool empty() const { return !sentinel_.in_list(); }

    // These two return null if the list is empty.
    T* front() { return empty() ? nullptr : static_cast<T*>(sentinel_.next_); }
    T* back() { return empty() ? nullptr : static_cast<T*>(sentinel_.previous_); }

    void push_front(T& object) { static_cast<Linked&>(object).put_before(*sentinel_.next_); }
    void push_back(T& object) { static_cast<Linked&>(object).put_before(sentinel_); }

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
    Iterator begin() { return Iterator(sentinel_.next_); }
    Iterator end() { return Iterator(&sentinel_); }

  private:
    struct Sentinel final : Linked {};
    Sentinel sentinel_;
};

}  // namespace outrider
