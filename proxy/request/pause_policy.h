// Decides the course of one `outrider pause`, in which the sidecar holds requests while a command restarts
// the application. Pure: proxy/server/pause.h carries it out.
//
//     waiting --emptied--> paused --released--> resuming --responded--> resumed
//       |  |                  |                     |
//       |  | half the timeout | the timeout         | the timeout
//       |  busy               command_timeout       no_response
//       |
//       released: canceled
//
// While it waits, a pause first holds only unsafe requests, so that the site stays readable. When those and
// the downloads have ended, it holds all. Safe requests then get a second, and are recalled if they have no
// response head. A recalled request is sent again after the pause.
//
// Invariants:
//   * the command may run only in `paused`, which begins in the first half of the timeout
//   * a pause is over at its timeout, and its state never changes afterwards
//   * a client that has not renewed the pause for kLease has released it
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/time.h"
#include "proxy/request/stream_kind.h"

namespace outrider::policy {

enum class PauseState : std::uint8_t {
    kWaiting,   // for the requests in flight
    kPaused,    // the command runs
    kResuming,  // until the application responds
    // The pause is over, and the held requests are sent.
    kResumed,
    kCanceled,
    kBusy,
    // The pause is over, and the held requests are refused.
    kCommandTimeout,
    kNoResponse,
};
// Returns the name in the diagram above, which the admin interface uses too.
std::string_view to_string(PauseState state);

enum class PauseEvent : std::uint8_t {
    kTick,
    kRenewed,      // the client is alive
    kReleased,     // the client's command has ended
    kUnsafeEnded,  // the first stage is over
    kEmptied,      // no awaited request is left
    kResponded,    // every cluster has responded
};

// Says what a pause does to the requests in flight at one moment.
struct PauseStage {
    bool holds_all = false;
    bool recalls = false;
    bool awaits_downloads = true;
    StreamKind streams_to_end{};
};

class Pause {
  public:
    static constexpr Duration kLease = std::chrono::seconds(5);

    Pause(Instant now, Duration timeout)
        : began_(now), timeout_(timeout), deadline_(now + timeout), renewed_(now) {}

    // A deadline that has passed takes effect before the event.
    PauseState step(Instant now, PauseEvent event);
    // Brings the timeout forward; a later `deadline` changes nothing.
    void end_by(Instant deadline);

    PauseState state() const { return state_; }
    Instant deadline() const { return deadline_; }
    bool over() const { return state_ >= PauseState::kResumed; }
    bool refuses_held() const { return state_ >= PauseState::kCommandTimeout; }
    // Streams of this kind, and of the kinds before it, must end now. The others may still end by themselves.
    StreamKind streams_to_end(Instant now) const;
    PauseStage stage(Instant now) const;

  private:
    PauseState after_deadlines(Instant now) const;

    Instant began_;
    Duration timeout_;
    Instant deadline_;
    Instant renewed_;
    std::optional<Instant> holds_all_since_;
    PauseState state_ = PauseState::kWaiting;
};

// Returns false if a pause has left a request with a key too little of its `timeout`. After a timeout the
// client must wait for a late response, while a refused request can be sent again.
bool has_time_after_pause(Duration time_left, Duration timeout);

}  // namespace outrider::policy
