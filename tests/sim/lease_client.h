// A client that holds a guarded key under a lease, like a service's leader. It gets a lease, puts the key if
// it is free, renews the lease, and then releases it or falls silent.
//
// It counts its lease from before the request, on its own clock, for ttl * (1 - u) / (1 + u). Its clock may
// be slow and the quorum leader's fast, by u each. While it relies on the lease, no other client may get the
// key.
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
    std::uint32_t home() const override { return space_.harming() ? home_ : 0; }

    bool holds() const;
    std::string name() const { return "holder " + std::to_string(id_); }

  private:
    enum class Doing : std::uint8_t { kNothing, kGranting, kAcquiring, kKeepingAlive, kRevoking, kReading };

    void grant();
    void acquire();
    void keep_alive();
    void revoke();
    void read();
    void extend(Instant asked, std::int64_t ttl_seconds);
    void drop() { lease_ = {}, owns_ = false; }
    void again(Duration low, Duration high);
    void granted(const Reply& reply);
    void acquired(const Reply& reply);

    KeySpace& space_;
    std::uint32_t id_ = 0;
    double rate_ = 1;  // of its clock
    std::uint32_t home_ = 0;
    bool own_id_ = false;  // it names its leases itself, always the same
    Doing doing_ = Doing::kNothing;
    store::LeaseId lease_;
    Instant valid_until_{};  // true time
    bool owns_ = false;      // it has put the key under this lease
    store::Revision floor_;
};

}  // namespace outrider::sim
