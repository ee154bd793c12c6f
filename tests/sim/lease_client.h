// A client that holds a guarded key under a lease, like a service's leader. It gets a lease, puts the key if
// it is free, renews the lease, and then releases it or falls silent.
//
// With u as Profile::clock_rate_error, the client's clock may be slow and the control-plane leader's fast,
// each by u. So the client relies on its lease for ttl * (1 - u) / (1 + u), counted from before its request.
// During that time no other client may get the key.
#pragma once

#include "tests/sim/key_space.h"

namespace outrider::sim {

class LeaseClient : public Caller {
  public:
    explicit LeaseClient(KeySpace& space) : space_(space) {}

    static constexpr const char* kGuarded = "guarded";

    void begin(std::uint32_t id) override;
    void turn(std::uint64_t what) override;
    void on_reply(const Request& request, const Reply& reply) override;
    std::uint32_t home() const override { return space_.injects_faults() ? home_ : 0; }

    // Returns whether this client relies on having the key now.
    bool holds() const;

    std::string name() const { return "holder " + std::to_string(id_); }

  private:
    enum class Operation : std::uint8_t {
        kNothing,
        kGranting,
        kAcquiring,
        kKeepingAlive,
        kRevoking,
        kReading
    };

    void grant();
    void acquire();
    void keep_alive();
    void revoke();
    void read();
    void extend(Instant asked, std::int64_t ttl_seconds);
    void drop() {
        lease_ = {};
        owns_ = false;
    }
    void wake_between(Duration low, Duration high);
    void lost();
    void granted(const Reply& reply);
    void acquired(const Reply& reply);

    KeySpace& space_;
    std::uint32_t id_ = 0;

    // The speed of this client's clock.
    double rate_ = 1;

    std::uint32_t home_ = 0;

    // True if the client chooses its own lease ID, which is then always the same.
    bool own_id_ = false;

    Operation operation_ = Operation::kNothing;
    store::LeaseId lease_;
    Instant valid_until_{};  // true time

    // True once the client has put the key under lease_.
    bool owns_ = false;

    // History::latest_seen_revision() at the start of the current request.
    store::Revision floor_;
};

}  // namespace outrider::sim
