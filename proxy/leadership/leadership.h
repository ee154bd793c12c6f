// The groups of [leadership] in which this sidecar takes part. Main thread.
//
// A group takes part and may lead from start() until the process ends. How its members agree on a leader is up to its Agreement.
// Workers see a group through its Gate.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/uv/loop.h"
#include "config/settings.h"
#include "control/client/client.h"
#include "proxy/leadership/gate.h"
#include "proxy/leadership/partitions.h"
#include "proxy/leadership/token_files.h"

namespace outrider::proxy {

class Leadership {
  public:
    struct Hooks {
        // Where requests for the leader go now; nothing: nobody leads.
        std::function<void(const std::string& group, const std::optional<config::HostPort>& leader)>
            leader_changed;
        // Worker::cut_guarded() of all workers.
        std::function<void(const std::string& group, Cut which)> cut;
        // LeaderPoll::caught_up().
        std::function<bool(const std::string& group)> caught_up;
    };
    struct View {
        std::string group;  // or a partition
        bool leads = false;
        const char* state = "";
        std::string leader;  // empty: nobody
        std::uint64_t token = 0;
        Duration since{};
        std::optional<Duration> remaining{};  // of its lease, if this member knows it
    };

    Leadership(uv::Loop& loop, Hooks hooks);
    ~Leadership();

    // Opens the state and the sockets. `listeners`: where this process serves the guarded routes of each group. `quorum`: the client of
    // [control], which must live until close(); null without it. An error is a sentence.
    Result<void> start(const config::Settings& settings,
                       const std::map<std::string, config::HostPort>& listeners, client::Client* quorum);
    // A reload changes `hold` alone.
    void configure(const config::Settings& settings);
    // The group's gate, or one for each of its partitions. None of a group that guards no route.
    std::vector<std::shared_ptr<Gate>> gates(const std::string& group) const;

    // Whether the application behind the group's routes is healthy.
    void set_well(const std::string& group, bool well);
    // Hands every lead over, then calls `done`. This member goes on voting.
    void drain(std::function<void()> done);
    // `part`: a group, or a partition such as "ledger/7". False: this process does not lead it.
    bool transfer(const std::string& part);
    // Empty: this member takes part in all groups. Else what it waits for, in a few words.
    std::string waits_for() const;
    std::vector<View> view() const;
    struct Change {
        std::string group;
        std::string reason;
        std::uint64_t count = 0;
    };
    std::vector<Change> changes() const;  // since the start
    // Ends; the loop has to turn once more.
    void close();

  private:
    class Group;
    void check_drained();
    std::vector<Group*> parts() const;  // all leads of all groups

    uv::Loop& loop_;
    const Hooks hooks_;
    TokenFiles files_;
    std::map<std::string, std::vector<std::unique_ptr<Group>>> groups_;  // one for each partition
    std::map<std::string, std::unique_ptr<Partitions>> partitions_;      // of the groups that have them
    std::function<void()> drained_;
    bool drains_ = false;
};

}  // namespace outrider::proxy
