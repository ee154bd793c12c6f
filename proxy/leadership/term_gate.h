// Tells the workers whether this member may admit guarded requests in its leadership term, and until when. It
// also tracks the work that a handover must wait for. Each election (group.h) has one gate.
//
// Runs on the main thread. All instants use CLOCK_BOOTTIME.
//
// Invariants:
//   * a term admits requests only while its candidacy is in State::kLeading
//   * the admitted requests are aborted when their term ends
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "control/leadership/candidacy.h"
#include "proxy/snapshot/leader_state.h"

namespace outrider::proxy {

class TermGate {
  public:
    // `state` must outlive the gate. `abort_requests` aborts this election's requests on all workers.
    TermGate(LeaderState& state, std::function<void(AbortScope)> abort_requests)
        : state_(state), abort_requests_(std::move(abort_requests)) {}

    // Publishes the candidacy's term to the workers. Call it after each input to the candidacy. A new term
    // opens only once `program_serves` is true, which a cold standby delays. If the service knows a higher
    // token than the term's, the candidacy begins an urgent handover.
    void update(leadership::Candidacy& candidacy, bool program_serves,
                const leadership::HandoverLimits& limits, Instant now);

    // True while the workers admit new requests.
    bool admits() const { return admits_; }

    // Grants a job the next `time` of the term. Returns false unless the term admits requests, and its lease
    // lasts that long. The caller must not release the lease before reserved_until().
    bool reserve(const leadership::Candidacy& candidacy, Duration time, Instant now);
    Instant reserved_until() const { return reserved_until_; }

    // Call it often while a handover has requests in flight. It aborts the requests when their time is over.
    // Returns true if a request has survived the abort, so that the lease must be left to expire.
    bool wait_for_requests(leadership::Handover kind, const leadership::HandoverLimits& limits,
                           leadership::RequestWait::WriteGrace write_grace, Instant now);

    // Counts how often this member has "led", "released" and "lost".
    const std::map<std::string, std::uint64_t>& changes() const { return changes_; }

  private:
    // Gives up the term if the service has seen a higher fencing token.
    void step_down_if_outdated(leadership::Candidacy& candidacy, Instant now);
    void publish_handover(std::optional<leadership::Handover> handover, Duration time_max, Instant now);

    LeaderState& state_;
    const std::function<void(AbortScope)> abort_requests_;
    bool admits_ = false;
    // True from a term's first admission until its end. Unlike admits_, it stays true during a handover.
    bool term_opened_ = false;
    Instant reserved_until_{};
    leadership::RequestWait request_wait_;
    std::map<std::string, std::uint64_t> changes_;

    // Until this time, the present handover does not count against `hold`.
    std::optional<Instant> planned_until_;
};

}  // namespace outrider::proxy
