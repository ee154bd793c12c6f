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
    // Completes Node::ask_lease() with LeaseClock's result; -1 means unknown or expired. The store is
    // readable too.
    virtual void on_lease(std::int64_t /*seconds*/) { unexpected(); }
    // Completes Node::change_members(): the change is applied on this node, or consensus refused it.
    virtual void on_members(raft::Refusal) { unexpected(); }
    // Fails any of the above. A command may still take effect.
    virtual void on_refused(const api::Problem& problem) = 0;

    bool waiting() const { return sequence_ != 0; }

  private:
    friend class RequestTable;
    static void unexpected() {
        require(false, "a request must handle the result of each operation that it starts");
    }

    std::uint64_t sequence_ = 0;  // RequestTable key; 0: not waiting
};

}  // namespace outrider::node
