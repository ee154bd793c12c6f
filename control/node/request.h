// A client's request while the node works on it. The node calls exactly one callback, once, unless
// Node::forget() comes first. A subclass overrides the callbacks of the operations that it starts.
#pragma once

#include <cstdint>

#include "base/check.h"
#include "control/api/errors.h"
#include "control/raft/effects.h"
#include "control/store/types.h"

namespace outrider::node {

class Request {
  public:
    Request() = default;
    virtual ~Request() = default;
    Request(const Request&) = delete;
    Request& operator=(const Request&) = delete;

    // Completes Node::propose(): this node has applied the command.
    virtual void on_applied(const store::Response&) { unexpected(); }

    // Completes Node::read(): the store shows every write acknowledged before the request began.
    virtual void on_readable() { unexpected(); }

    // Completes Node::ask_lease() with the lease's remaining seconds, or -1 if it is unknown or has expired.
    // The store is as current as in on_readable().
    virtual void on_lease(std::int64_t /*seconds*/) { unexpected(); }

    // Completes Node::change_members(). kNone means that this node has applied the change.
    virtual void on_members(raft::Refusal) { unexpected(); }

    // Fails any of the operations above, for example after a timeout. A command may still take effect.
    virtual void on_refused(const api::Problem& problem) = 0;

    // Returns true from the start of an operation until its callback or Node::forget().
    bool waiting() const { return sequence_ != 0; }

  private:
    friend class RequestTable;
    static void unexpected() {
        require(false, "a request must handle the result of each operation that it starts");
    }

    std::uint64_t sequence_ = 0;  // RequestTable key; 0: not waiting
};

}  // namespace outrider::node
