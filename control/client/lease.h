// Grants a lease, renews it at a third of its TTL, and revokes it. This is the I/O shell around
// lease_keeper.h, which computes how long the lease can be trusted.
//
// The client chooses the id (63 random bits), so a grant can be retried: "already exists" means that an
// earlier copy took effect.
//
// Invariants
//   * on_held() comes at most once. on_lost() comes at most once, and last; the owner then needs a new Lease.
//   * The lease is lost when the server says so, the loop's clock reaches expires(), or the server will never
//     grant it.
//   * Between the two callbacks held() is true, and the cluster does not expire the lease before expires().
//   * Callbacks come from the loop and may destroy the Lease. None comes after release() or the destructor.
//   * The client outlives the Lease. The destructor leaves the lease to expire; release() revokes it.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "control/client/client.h"
#include "control/client/lease_keeper.h"
#include "control/store/types.h"

namespace outrider::client {

struct LeaseOptions {
    // The TTL that the server grants applies. etcd's minimum is about 1.5 election timeouts.
    std::int64_t ttl_seconds = 10;
};

class Lease final : private Timer {
  public:
    using OnHeld = std::function<void()>;
    using OnLost = std::function<void(const std::string& reason)>;

    Lease(Client& client, LeaseOptions options, OnHeld on_held, OnLost on_lost);
    ~Lease() override;

    store::LeaseId id() const { return id_; }
    bool held() const { return keeper_.has_value(); }
    Instant expires() const { return keeper_ ? keeper_->expires() : Instant::min(); }
    // Revokes the lease, which deletes its keys at once. `done` learns whether the cluster confirmed, and may
    // run after this object is destroyed.
    void release(std::function<void(bool)> done = {});

    // Returns true if the last renewal failed because the quorum refused the secret.
    bool secret_refused() const { return secret_refused_; }

  private:
    void choose_id();
    void grant();
    void on_granted(Instant sent, const Reply<v3::LeaseGrantResponse>& reply);
    void renew();
    void on_renewed(Instant sent, const Reply<v3::LeaseKeepAliveResponse>& reply);
    void begin(Instant sent, Duration ttl);
    void retry_later();
    void lose(const std::string& reason);
    void arm();
    void stop();
    void on_timeout(Instant now) override;

    Client& client_;
    const LeaseOptions options_;
    OnHeld on_held_;
    OnLost on_lost_;
    store::LeaseId id_;
    std::optional<LeaseKeeper> keeper_;
    Backoff backoff_;
    std::vector<CallId> calls_;
    std::string last_reason_;
    bool secret_refused_ = false;
    // The lease was granted, but the response was lost. A renewal will return its TTL.
    bool exists_ = false;
};

}  // namespace outrider::client
