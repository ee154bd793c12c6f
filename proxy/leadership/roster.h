// Carries the members' statuses through the quorum, for backend = "control", and watches all keys of a group.
// Runs on the main thread.
//
// Each running member has the key PREFIXleadership/GROUP/candidates/NODE, attached to a lease of its own. The
// name sorts before `leader` and `token`, so the election reads those two without any status. An idle member
// costs the quorum three renewals in a lease, and no write.
//
// One watch delivers statuses and leaders. So a member learns of a status before a later change of `leader`.
#pragma once

#include <memory>
#include <optional>
#include <set>
#include <string>

#include "control/client/lease.h"
#include "control/client/watch.h"
#include "control/leadership/member_status.h"

namespace outrider::proxy {

class Roster final : private Timer {
  public:
    struct Settings {
        std::string group;
        std::string keys;  // PREFIXleadership/GROUP/
        std::string self;
        Duration lease{};
        std::vector<std::string> secrets;
    };
    // `on_update` gets each update of the group's keys, after statuses() has taken it in. The quorum's client
    // outlives this object.
    Roster(client::Client& quorum, Settings settings, client::Watch::OnUpdate on_update);
    ~Roster() override;

    void set_status(const leadership::MemberStatus& status);
    // Returns the other members' statuses.
    const leadership::MemberStatuses& statuses() const { return statuses_; }
    // Returns this member's status as the others see it. Empty while the quorum has none.
    const std::optional<leadership::MemberStatus>& published() const { return published_; }
    bool delivered() const { return published_ == status_; }
    // Returns the key of a status that is ignored because it lacks the proof. Empty if there is none.
    std::string unproven_key() const { return unproven_.empty() ? "" : *unproven_.begin(); }

  private:
    void on_timeout(Instant now) override;
    void on_event(const client::v3::Event& event);
    std::string own_record() const;
    void grant();
    void write();

    client::Client& quorum_;
    const Settings settings_;
    const std::string prefix_;  // of all statuses
    leadership::MemberStatus status_;
    leadership::MemberStatuses statuses_;
    std::optional<leadership::MemberStatus> published_;
    std::set<std::string> unproven_;  // among the watched keys
    bool dirty_ = true;               // the key must be written
    client::CallId writing_ = 0;
    std::unique_ptr<client::Lease> lease_;
    client::Watch watch_;
};

}  // namespace outrider::proxy
