// Spreads the partitions of a group over its members, each with a leader of its own. Main thread.
//
// The members register in the quorum while they may lead, and each computes the same placement (control/leadership/placement.h). A member
// takes a free partition that belongs to it at once, and any other one after a lease. It hands over what belongs to another member,
// one partition at a time.
//
// Below PREFIXleadership/GROUP/ stand these keys, beside those of each partition:
//   partitions      "64 by header:X-Account", written by the first member; a sidecar with other settings takes no part
//   members/NODE    under that member's lease
#pragma once

#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "control/client/lease.h"
#include "control/client/watch.h"

namespace outrider::proxy {

class Partitions final : private Timer {
  public:
    // One partition, as this sidecar sees it.
    class Seat {
      public:
        // Its key `leader` was written or deleted.
        virtual void leader_told(const client::v3::Event& event) = 0;
        // See KeyElection::set_patience().
        virtual void set_patience(Duration patience) = 0;
        // This process leads it, and no change is under way.
        virtual bool leads() const = 0;
        virtual bool hands_over() const = 0;
        virtual bool transfer() = 0;

      protected:
        ~Seat() = default;
    };
    struct Settings {
        std::string group;
        std::string keys;  // PREFIXleadership/GROUP/
        std::string self;
        Duration lease{};
        std::string division;  // "64 by header:X-Account": all members must divide the keys alike
    };

    // `seats` outlive this object. The quorum's client is destroyed after it, before the loop turns again.
    Partitions(client::Client& quorum, Settings settings, std::vector<Seat*> seats);
    ~Partitions() override;

    // Whether this member may lead: while it does, it is registered.
    void set_well(bool well);
    // Empty: this member takes part. Else what it waits for.
    const std::string& waits_for() const { return waits_for_; }

  private:
    void on_timeout(Instant now) override;
    void compare_count();
    void watch();
    void on_update(const client::WatchUpdate& update);
    void keep_registered();
    void place();
    bool hand_over_next();

    client::Client& quorum_;
    const Settings settings_;
    const std::vector<Seat*> seats_;
    std::string waits_for_;
    bool well_ = false;
    std::optional<client::Watch> watch_;  // from when the number of partitions is known to be the same
    std::unique_ptr<client::Lease> lease_;
    std::set<std::string> members_;  // as registered
    std::vector<bool> own_;          // by partition: it belongs to this member
};

}  // namespace outrider::proxy
