// Maintains the control-plane key seen/SERVICE/NAME, which lets the fleet view show a sidecar that
// disappeared without draining (control/rollout/fleet.h). The key has a lease of its own, so it outlives the
// registration of a dead sidecar by at most kSeenLease. Runs on the main thread.
//
// Invariants:
//   * Only the process that holds the registration writes the key, once for each registration.
//   * A failure delays neither the registration nor a vote.
//   * The object lives until the loop has stopped. After release() or close() it writes nothing.
#pragma once

#include "control/client/lease.h"
#include "control/rollout/keys.h"

namespace outrider::proxy {

class SeenKey {
  public:
    // `changed` runs when the lease is granted, so that the owner calls keep() again. It also runs when a
    // release has ended.
    SeenKey(client::Client& control, const rollout::Keys& keys, const std::string& name,
            std::function<void()> changed)
        : control_(control),
          key_(keys.seen() + name),
          registry_key_(keys.registry() + name),
          changed_(std::move(changed)) {}

    // Writes the key if the present registration has none yet. Call this about once a second. `registered` is
    // the lease of the sidecar's registration, or 0.
    void keep(Instant now, store::LeaseId registered, const rollout::Registration& registration);

    // Begins to delete the key, because the sidecar leaves in an orderly way. releasing() is true until that
    // call to the control plane has ended.
    void release();
    bool releasing() const { return releasing_; }

    // Stops renewing the lease.
    void close();

  private:
    client::Client& control_;
    const std::string key_;
    const std::string registry_key_;
    const std::function<void()> changed_;
    std::optional<client::Lease> lease_;

    // The lease of the registration for which the key was written.
    store::LeaseId written_for_;

    Instant not_before_{};
    bool releasing_ = false;
    bool ended_ = false;
};

}  // namespace outrider::proxy
