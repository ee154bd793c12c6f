// Decides whether a sidecar should receive traffic, and says why not. Pure: the shell gathers the facts.
//
// Ready means "can serve". So the decision covers the sidecar itself, its dependencies, and its peers. A
// dependency is a cluster of the application, a cold standby's wrapper, or a source of endpoints.
//
// Invariants:
//   * a sidecar first becomes ready when all its dependencies have responded
//   * afterwards only an outage longer than a dependency's `hold` makes it unready
//   * a reload never makes it unready by adding something: start-up conditions count only once, and a new
//     dependency counts from its first response
//   * Scope::kSidecar depends on no application, wrapper or peer, so these may wait for it
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/time.h"

namespace outrider::policy {

class Readiness {
  public:
    enum class Scope : std::uint8_t { kSidecar, kAll };

    struct Dependency {
        enum class State : std::uint8_t {
            kUp,
            kDown,
            kPaused,     // down during `outrider pause`
            kUnwatched,  // nothing has tested it
        };
        std::string id;  // unique and stable
        State state = State::kDown;
        Duration hold{};        // requests wait this long for it
        std::string problem{};  // the reason while it is down
        bool is_application = false;
    };
    // Each text is a reason, and is empty if it does not apply.
    struct Facts {
        std::string refusal{};   // holds at any time, such as a drain
        std::string starting{};  // counts until it is first empty
        std::string cut_off{};   // counts after the start
        std::string alone{};     // no other member was ever heard
        std::vector<Dependency> dependencies{};
        std::string wrong_protocol{};  // of the application's port
    };

    // Call it after each change of a dependency, and before reason(). An outage counts from the first call
    // that reports it.
    void observe(const Facts& facts, Instant now);
    // Empty when ready. Several reasons are joined by semicolons.
    const std::string& reason(Scope scope) const { return scope == Scope::kAll ? all_ : sidecar_; }
    // True once Facts::starting no longer counts.
    bool started() const { return started_; }
    // Returns from when the application makes the sidecar unready, if nothing changes. That time may have
    // passed. Instant::max() means never.
    Instant application_fails_at() const { return application_fails_at_; }

  private:
    struct History {
        bool responded = false;
        std::optional<Instant> down_since{};
        bool outage = false;  // down for longer than `hold`
    };
    // Returns true if the dependency makes the sidecar unready.
    bool follow(const Dependency& dependency, History& history, Instant now) const;

    std::map<std::string, History> histories_;  // by Dependency::id
    Instant application_fails_at_ = Instant::max();
    bool started_ = false;
    bool was_ready_ = false;
    std::string sidecar_;
    std::string all_;
};

}  // namespace outrider::policy
