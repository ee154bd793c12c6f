// Changes the members of a running group, for backend = "members". Pure. electorate.h defines the quorums.
//
// The config files are the only durable record of a change, so a lost disk does not affect it. A file goes
// from the old list, to both lists, to the new list. Swapping the two lists begins the opposite change.
//
// Each process sends a MembersReport to the others four times per lease, and after each change. A process
// with both lists *settles*, and so opens to the new list, when all of these hold:
//   1. A majority of the old list has reported a file whose `members` is the new list. Those voters are not
//      open to the old list.
//   2. Each of them has had that file for a lease, so no lease or round rests on its earlier votes.
//   3. Each report was made after this process loaded its own file. So if an operator goes back and forth,
//   the
//      later of two opposite changes cannot settle on reports from before the earlier one.
//   4. This process has stored the highest token that they have accepted.
// A process never takes another's word that a change has settled, because that would bypass rule 3.
//
// A process with only one list learns the other from the reports, or from the notice of a newcomer. It can
// then hear the newcomers before its own reload, and count a joint quorum after the reload of another member.
//
// The caller calls step() after each input and at wake_at(), and then carries out the election's effects.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "control/leadership/election.h"
#include "control/leadership/member_status.h"

namespace outrider::leadership {

struct MembersReport {
    std::string group{};
    Duration lease{};

    // Identifies the sending process and its config file. A reload of the lists changes it.
    std::uint64_t epoch = 0;

    // Holds the receiver's `epoch` if the sender has heard the receiver within the last lease, and otherwise
    // 0.
    std::uint64_t seen_epoch = 0;

    Stance stance{};

    // During a change, this is the list of `stance` that the receiver is more likely to be missing.
    MemberList list{};

    bool votes = false;   // see Election::votes()
    bool rested = false;  // rule 2 holds
    Token token = 0;      // the highest accepted
    friend bool operator==(const MembersReport&, const MembersReport&) = default;
};

class Membership {
  public:
    struct Outgoing {
        std::string to;
        MembersReport report;
    };

    // `election` must outlive this object. `epoch` is a random number.
    Membership(Election& election, std::uint64_t epoch, Instant now);

    // Takes a report whose sender the transport has authenticated.
    void on_report(const std::string& from, const MembersReport& report, Instant now);

    // Takes the Election::notice() of a process that need not be a member.
    void on_notice(const Message& notice, Instant now);

    // Updates the election's Electorate, and returns the reports to send. `stored` is the token in the state
    // directory.
    std::vector<Outgoing> step(Token stored, Instant now);

    Instant wake_at() const { return wake_at_; }

    // Says why this process must not switch to a file with these lists, and what the operator can do. Returns
    // an empty string if it may.
    std::string objection(const MemberList& members, const MemberList& previous, Instant now) const;

    // Switches to lists against which there is no objection().
    void reload(const MemberList& members, const MemberList& previous, Instant now);

    // Says what the change in this process's file waits for. Returns an empty string once `previous_members`
    // may be removed.
    std::string waits_for(Instant now) const;

    // True if another member should lead, because this one is being removed or has not finished joining.
    bool stands_aside() const;

  private:
    struct Peer {
        MembersReport report;  // no epoch: from a notice
        Instant heard_at{};
    };

    const Electorate& electorate() const { return election_.electorate(); }
    const std::string& self() const { return election_.settings().self; }
    Duration lease() const { return election_.settings().lease; }

    MembersReport own_report(Instant now) const;
    MemberList learn_list() const;
    bool may_settle(Token stored, Instant now);

    // Returns the member's report if it responds to this process's current file, and otherwise null.
    const MembersReport* response_of(const std::string& name) const;

    // Says which members are missing, unless a majority of `list` can vote in the change `next`.
    std::string missing_voters(const MemberList& list, const Stance& next) const;

    Election& election_;
    std::uint64_t epoch_;
    Instant rested_at_;                  // end of rule 2's wait
    std::map<std::string, Peer> heard_;  // within the last lease

    // Each member got this report, at most a quarter of a lease before send_at_.
    std::map<std::string, MembersReport> sent_;
    Instant send_at_;

    Instant wake_at_;
};

}  // namespace outrider::leadership
