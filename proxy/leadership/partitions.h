// Spreads the partitions of a group over its members; each partition has its own leader. Runs on the main
// thread.
//
// Members say in their status (roster.h) whether they may lead, and all compute the same placement
// (control/leadership/placement.h). A member campaigns at once for a free partition that is placed on it, and
// for any other one after one lease. It hands over partitions that are placed elsewhere, one at a time.
//
// These keys are under PREFIXleadership/GROUP/, beside the keys of each partition:
//   partitions      "64 by header:X-Account", from the first member; a sidecar that differs does not join
//   candidates/NODE one status for all partitions of that member
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "proxy/leadership/roster.h"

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
    struct Settings : Roster::Settings {
        // For example "64 by header:X-Account". All members must partition the keys in the same way.
        std::string division;
    };

    // `candidates` outlive this object. The quorum's client is destroyed after this object, before the loop
    // runs again.
    Partitions(client::Client& quorum, Settings settings, std::vector<Candidate*> candidates);
    ~Partitions() override;

    // Only a healthy member may lead, and partitions are placed only on such members.
    void set_healthy(bool healthy);
    // A failed member hands its partitions over if another member may lead, and takes a vacant one last.
    void set_failed(bool failed);
    // A member that is aside takes no partitions. The caller hands over those that it leads.
    void set_reach(const leadership::ReachStatus& reach);
    const leadership::MemberStatuses& statuses() const;
    std::string unproven_key() const { return roster_ ? roster_->unproven_key() : ""; }
    // Says what this member waits for. Empty once it has joined.
    const std::string& waits_for() const { return waits_for_; }

  private:
    void on_timeout(Instant now) override;
    void compare_count();
    void watch();
    void on_update(const client::WatchUpdate& update);
    // Composes what this member tells the others.
    leadership::MemberStatus own_status() const;
    bool takes_part() const;
    void place();
    bool hand_over_next();

    client::Client& quorum_;
    const Settings settings_;
    const std::vector<Candidate*> candidates_;
    std::string waits_for_;
    bool healthy_ = false;
    bool failed_ = false;
    leadership::ReachStatus reach_;
    std::optional<Roster> roster_;      // set once the count matches
    std::vector<std::string> members_;  // may lead; sorted
    std::vector<bool> own_;             // partitions placed on this member
};

}  // namespace outrider::proxy
