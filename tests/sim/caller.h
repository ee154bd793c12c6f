// A client of the simulated key space. It sends one request at a time, and retries at any node until it gets
// a reply.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/time.h"
#include "control/store/types.h"

namespace outrider::sim {

struct Request {
    enum class Kind : std::uint8_t {
        // A write goes through the log, in the caller's session.
        kWrite,
        kRead,       // linearizable
        kStaleRead,  // serializable
        kKeepAlive,
    };
    Kind kind = Kind::kWrite;
    store::Command command;     // kWrite
    store::RangeRequest range;  // kRead, kStaleRead
    store::LeaseId lease;       // kKeepAlive
};

struct Reply {
    store::Status status = store::Status::kOk;
    store::Revision revision;
    store::Response response;    // kWrite
    store::RangeResponse range;  // kRead, kStaleRead

    // The seconds that a kKeepAlive has granted, or nothing if the lease is gone.
    std::optional<std::int64_t> ttl;

    // The true time at which the request was sent. For a write this is the first attempt, which may be the
    // one that took effect.
    Instant asked;
};

class Caller {
  public:
    virtual ~Caller() = default;

    // Runs once at the start. `id` identifies this caller in the functions of KeySpace.
    virtual void begin(std::uint32_t id) = 0;

    // Runs at a time that the caller has set with KeySpace::wake_at(), and gets that call's `what`.
    virtual void turn(std::uint64_t what) = 0;

    virtual void on_reply(const Request& request, const Reply& reply) = 0;

    // Called when the given node has crashed.
    virtual void crashed(std::uint32_t) {}

    // Returns the only node to which this caller sends requests, or 0 if it uses any node.
    virtual std::uint32_t home() const { return 0; }

    // Called when all faults have ended.
    virtual void healed() {}

    // Returns whether the caller has no pending work, apart from a request in flight.
    virtual bool idle() const { return true; }
};

}  // namespace outrider::sim
