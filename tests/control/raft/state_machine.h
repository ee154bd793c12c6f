// The interface of the state that a Shell (shell.h) replicates.
#pragma once

#include <memory>
#include <string>
#include <string_view>

#include "control/raft/types.h"

namespace outrider::raft {

class StateMachine {
  public:
    virtual ~StateMachine() = default;

    // Applies a command, and returns the result for its client. It must be deterministic.
    virtual std::string apply(const Entry& entry) = 0;

    virtual std::string query(std::string_view question) const = 0;
    virtual std::string snapshot() const = 0;
    virtual void restore(std::string_view snapshot) = 0;
};

}  // namespace outrider::raft
