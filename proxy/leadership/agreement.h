// How the sidecars of one group agree on a leader: by votes among themselves, or by keys of a quorum. Each kind drives a
// leadership::Candidacy and carries its messages. Main thread.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/result.h"
#include "base/uv/loop.h"
#include "config/settings.h"
#include "control/client/client.h"
#include "control/leadership/candidacy.h"
#include "proxy/leadership/token_files.h"

namespace outrider::proxy {

class Agreement {
  public:
    virtual ~Agreement() = default;
    // An error is a sentence.
    virtual Result<void> open() = 0;
    // Ends; the loop has to turn once more.
    virtual void close() = 0;

    virtual leadership::Candidacy& candidacy() = 0;
    // Sends what the candidacy wants to send. After each input.
    virtual void carry_out() = 0;
    // Where the leader's sidecar takes requests of other members.
    virtual std::optional<config::HostPort> address_of(const leadership::Leader& leader) const = 0;
    // True if the leader has this sidecar's name, but another address.
    virtual bool is_namesake(const leadership::Leader&) const { return false; }
    // Why this sidecar takes no part yet, in a few words. Empty: it does.
    virtual std::string waits_for() const = 0;
    // What is wrong with the group, for the log. Empty: nothing.
    virtual std::string trouble() const { return {}; }

    // For a partition, see partitions.h.
    virtual void leader_told(const client::v3::Event&) {}
    virtual void set_patience(Duration) {}
};

// What both kinds need. `changed` is called after each input from outside.
struct AgreementParts {
    uv::Loop& loop;
    const config::LeadershipSettings& group;
    std::string part;  // the group's name, or a partition's: "ledger/7"
    const config::NodeSettings& node;
    config::HostPort listener;  // of the group's guarded routes
    std::function<void()> changed;
};
std::unique_ptr<Agreement> agree_by_votes(AgreementParts parts, TokenFiles& files, std::uint64_t known_token);
// `keys`: what stands before the keys of this lead, PREFIXleadership/ledger/ or PREFIXleadership/ledger/7/. A partition leads only after
// set_patience().
// The partitions of a group share `trying`, which counts their requests in flight for leads that they do not have.
std::unique_ptr<Agreement> agree_by_keys(AgreementParts parts, client::Client& quorum, std::string keys,
                                         std::shared_ptr<unsigned> trying);

}  // namespace outrider::proxy
