// Implements a sidecar's side of rollouts and of the registry (docs/recipes/rollouts.md): the I/O shell of
// rollout::Participant, with its lease, its watch and its files. Runs on the main thread.
//
// Invariants:
//   * Hooks run from the loop, never from within a call of this class. Only `condition`, `digests` and
//     `health` run after leave().
//   * The object lives until the loop has stopped. The quorum's client, discovery and gossip live until
//     close() completes.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>

#include "config/text/variables.h"
#include "control/client/lease.h"
#include "control/rollout/participant.h"
#include "proxy/gossip/gossip.h"
#include "proxy/rollout/registry_watch.h"
#include "proxy/rollout/seen_key.h"
#include "proxy/rollout/version_files.h"

namespace outrider::proxy {

class Rollouts final : private Timer {
  public:
    using Participant = rollout::Participant;
    struct Findings {
        rollout::Lines why;  // empty: the version is good
        rollout::Lines warnings;
        std::vector<config::ClusterSettings> clusters;
        rollout::Lines guardrails{};  // see rollout::Report
        rollout::Lines changed_groups{};
    };
    struct OwnFile {
        config::Variables variables;
        rollout::OwnFile differs;  // from the served version
    };
    struct Hooks {
        std::function<OwnFile()> own_file;
        std::function<rollout::FileDigests()> digests;  // reads the own file
        std::function<Findings(const Participant::Check&)> check;
        std::function<rollout::Lines(const rollout::Version&)> serve;  // returns errors
        std::function<Participant::Condition()> condition;
        std::function<rollout::Health()> health;
    };
    using Text = std::optional<std::string>;

    // `settings` must have [control] and node.service.
    Rollouts(client::Client& quorum, Discovery& discovery, const config::Settings& settings, Hooks hooks);
    // Reads the directory node.state, and starts. Call this before discovery is configured.
    Result<void> open(const config::Settings& settings);

    void use(Gossip& gossip) { gossip_ = &gossip; }
    void on_offer(const swim::Effects::Offer& offer);
    Text text_of(const std::string& sha256) const;

    // Call this when the sidecar's condition has changed.
    void refresh();
    void reloaded(const config::Settings& settings);
    // Records an orderly shutdown, so that the next start does not count the version as crashed.
    void leave();
    // Ends the registration. Calls `done` from the loop, within half a second.
    void close(std::function<void()> done);

    const Participant& participant() const { return *participant_; }
    // Hides values in text for the quorum. Only the hooks `condition` and `health` may call this.
    const config::Variables& variables() const { return own_file_->variables; }
    const std::string& service() const { return keys_.service; }
    bool connected() const { return participant_->presence().leased() && failure_.empty(); }
    // Says why the quorum is unreachable; empty otherwise.
    const std::string& failure() const { return failure_; }

  private:
    // Holds a version check until its new host names have resolved.
    struct Lookup {
        std::uint64_t round = 0;
        rollout::Lines warnings;
        rollout::Lines changed_groups;
        Instant until;
    };

    void on_timeout(Instant now) override;
    void carry_out(const Participant::SendTxn& ask);
    void carry_out(const Participant::Fetch& fetch);
    void carry_out(const Participant::Check& check);
    void carry_out(const Participant::Save& save);
    void carry_out(const Participant::Serve& serve);
    void fetch_from_quorum(const rollout::VersionId& id);
    void announce(Instant now);
    void end_lookups(Instant now);
    void observe_health(Instant now, bool ready);
    void keep_seen(Instant now, const Participant::Condition& condition);
    void look_at_own_file();
    void take_lease();
    void watch();
    void set_failure(const std::string& reason, bool secret_refused);
    void log_changes(const std::string& address);
    void follow_services(const std::set<std::string>& services);
    void deregister();
    void finish();

    uv::Loop& loop_;
    client::Client& quorum_;
    Discovery& discovery_;
    const rollout::Keys keys_;
    const std::string name_;
    const Hooks hooks_;
    SeenKey seen_;
    Gossip* gossip_ = nullptr;
    std::optional<Participant> participant_;
    std::optional<client::Lease> lease_;
    std::optional<client::Watch> watch_;
    std::map<std::string, RegistryWatch> registries_;  // by service
    std::vector<Lookup> lookups_;
    Instant health_due_;
    bool health_ready_ = false;        // when last observed
    std::optional<OwnFile> own_file_;  // empty: out of date
    std::string logged_difference_;
    std::string failure_;
    bool secret_refused_ = false;  // the cause of failure_
    rollout::Lines logged_refusal_;
    bool logged_successor_ = false;
    bool logged_overridden_ = false;
    std::function<void()> on_closed_;
    bool closed_ = false;
    VersionFiles files_;
};

}  // namespace outrider::proxy
