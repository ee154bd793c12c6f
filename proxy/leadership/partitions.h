// Spreads the partitions of a group over its members; each partition has its own leader. Runs on the main
// thread.
//
// Members register in the quorum while they may lead, and all compute the same placement
// (control/leadership/placement.h). A member campaigns at once for a free partition that is placed on it, and
// for any other one after one lease. It hands over partitions that are placed elsewhere, one at a time.
//
// These keys are under PREFIXleadership/GROUP/, beside the keys of each partition:
//   partitions      "64 by header:X-Account", from the first member; a sidecar that differs does not join
//   members/NODE    attached to that member's lease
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
    // Represents this sidecar in the election of one partition.
    class Candidate {
      public:
        // The partition's key `leader` was written or deleted.
        virtual void on_leader_event(const client::v3::Event& event) = 0;
        // Sets how long the partition must be leaderless before this member campaigns; see KeyElection.
        virtual void set_takeover_delay(Duration delay) = 0;
        // True if this process leads the partition and is not handing it over.
        virtual bool leads() const = 0;
        virtual bool handing_over() const = 0;
        virtual bool transfer() = 0;

      protected:
        ~Candidate() = default;
    };
    struct Settings {
        std::string group;
        std::string keys;  // PREFIXleadership/GROUP/
        std::string self;
        Duration lease{};
        // For example "64 by header:X-Account". All members must partition the keys in the same way.
        std::string division;
    };

    // `candidates` outlive this object. The quorum's client is destroyed after this object, before the loop
    // runs again.
    Partitions(client::Client& quorum, Settings settings, std::vector<Candidate*> candidates);
    ~Partitions() override;

    // Only a healthy member may lead, and only such a member is registered.
    void set_healthy(bool healthy);
    // Says what this member waits for. Empty once it has joined.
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
    const std::vector<Candidate*> candidates_;
    std::string waits_for_;
    bool healthy_ = false;
    std::optional<client::Watch> watch_;  // set once the count matches
    std::unique_ptr<client::Lease> lease_;
    std::set<std::string> members_;  // as registered
    std::vector<bool> own_;          // partitions placed on this member
};

}  // namespace outrider::proxy
