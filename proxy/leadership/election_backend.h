// Defines how the sidecars of a group elect a leader: by votes among themselves, by keys in the quorum, or by
// a Kubernetes Lease. Each backend drives a leadership::Candidacy and carries its messages. Runs on the main
// thread.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "control/client/client.h"
#include "control/leadership/candidacy.h"
#include "control/leadership/member_status.h"
#include "proxy/leadership/token_files.h"

namespace outrider::proxy {

inline constexpr std::string_view kTokenDoubtAdvice =
    "Correct the wrong clock, or start the members that did not reply. The group then replaces a token that "
    "is too low. Until then the storage may refuse writes, if members lost their state "
    "(docs/reference/leadership.md, "
    "\"Clocks\").";

class ElectionBackend {
  public:
    virtual ~ElectionBackend() = default;
    virtual Result<void> open() = 0;
    // The loop must run one more iteration after this call.
    virtual void close() = 0;

    virtual leadership::Candidacy& candidacy() = 0;
    // Sends the candidacy's pending messages. Call it after each input.
    virtual void carry_out() = 0;
    // Returns the address at which the leader's sidecar accepts requests from other members.
    virtual std::optional<config::HostPort> address_of(const leadership::Leader& leader) const = 0;
    // True if the leader has this sidecar's name, but another address.
    virtual bool has_same_name(const leadership::Leader&) const { return false; }
    // Says in a few words why this sidecar has not joined the election yet. Empty once it has joined.
    virtual std::string waits_for() const = 0;
    // True while the settings list other members, and none of them has ever been heard.
    virtual bool alone() const { return false; }
    // Describes a problem of the group for the log. Empty if there is none.
    virtual std::string problem() const { return {}; }
    // Returns the key of a record in the quorum that this sidecar does not believe. Empty if there is none.
    virtual std::string unproven_key() const { return {}; }
    // While this sidecar leads with a token that may be too low, says how the members' clocks differed.
    virtual std::string token_doubt() const { return {}; }
    // Returns the secret that the Lease holds for a group whose file has none. Empty until it is known. It
    // may change when the Lease is deleted.
    virtual std::string shared_secret() const { return {}; }
    // True while a release is on its way. If this process ended now, the others would wait for a whole lease.
    virtual bool blocks_others() const { return false; }

    virtual bool has_statuses() const { return false; }
    // Tells the other members this member's status. Does nothing if it is unchanged. A change arrives within
    // a few round trips, and makes the other backends call `changed`. With a quorum each change is a write.
    virtual void set_status(const leadership::MemberStatus&) {}
    // Returns the other members' statuses. A member that has died disappears within about a lease.
    // A partition has none; see partitions.h.
    virtual const leadership::MemberStatuses& statuses() const {
        static const leadership::MemberStatuses none;
        return none;
    }
    // A backend without statuses may ask whether another member could take over, before a hand-over begins.
    virtual void seek_successor(bool) {}
    virtual bool has_successor() const { return true; }
    // True once the members in statuses() will learn of this member's latest status before a release.
    virtual bool status_delivered() const { return true; }

    // Only partitions use these two; see partitions.h.
    virtual void on_leader_event(const client::v3::Event&) {}
    virtual void set_takeover_delay(Duration) {}
};

// Holds what all backends need. A backend calls `changed` after each external input.
struct ElectionContext {
    uv::Loop& loop;
    const config::LeadershipSettings& group;
    std::string partition;  // "ledger", or "ledger/7"
    const config::NodeSettings& node;
    config::HostPort listener;  // serves the guarded routes; port 0: none
    std::function<void()> changed;
};
std::unique_ptr<ElectionBackend> make_vote_backend(ElectionContext context, TokenFiles& files,
                                                   std::uint64_t known_token);
// `keys` is the key prefix of this election: PREFIXleadership/ledger/ or PREFIXleadership/ledger/7/. A
// partition campaigns only after its takeover delay has been set.
// The partitions of a group share `campaigns`, which counts their in-flight requests for partitions that they
// do not lead.
std::unique_ptr<ElectionBackend> make_quorum_backend(ElectionContext context, client::Client& quorum,
                                                     std::string keys, std::shared_ptr<unsigned> campaigns);
std::unique_ptr<ElectionBackend> make_lease_backend(ElectionContext context);

}  // namespace outrider::proxy
