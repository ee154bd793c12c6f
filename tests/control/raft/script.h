// Runs a script of commands against a Raft cluster, and prints what happens, in the style of
// cockroachdb/datadriven. Time advances only by a command. Messages wait in one queue until `deliver`. A disk
// syncs at once unless it is held.
//
//   nodes N [single]         a new cluster of 1..N; single: one entry per message
//   node N                   starts another node, which is not a member yet
//   timeout N                time advances to N's deadline, and only N is notified
//   beat N                   the same, for a leader's heartbeat, then delivers everything
//   pass 500ms               time advances without a Tick
//   deliver [A->B]           delivers every message (from A to B), and the messages that they cause
//   lose [A->B]              messages in the queue are lost
//   repeat A->B WORD         redelivers the last delivered message from A to B that contains WORD
//   partition A B | C        nothing passes between the groups; heal ends it
//   propose N TEXT…          proposes one command per TEXT
//   read N CONTEXT
//   gone N LEADER            N's connection to the leader was closed by the leader
//   transfer N TO / add-learner N NODE / promote N NODE / remove N NODE
//   hold N / sync N          N's disk stops syncing / syncs, and resumes syncing immediately
//   crash N / restart N      unsynced writes are lost
//   compact N [KEEP]         a snapshot of what N has applied; KEEP entries before it stay
//   status [N]               role, term, log, commit, members
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "tests/control/raft/invariants.h"
#include "tests/control/raft/shell.h"

namespace outrider::raft {

class Script : public Shell::World {
  public:
    Script();

    // Runs one command, and returns one line for each thing that happened.
    std::string run(const std::string& command);

  private:
    struct Node {
        std::unique_ptr<Disk> disk;
        std::unique_ptr<Shell> shell;  // null while crashed
        bool held = false;
        std::uint64_t starts = 0;
    };
    using Words = std::vector<std::string>;

    void send(Message message) override;
    void stepped(Shell& shell, const Effects& effects) override;
    void applied(Shell& shell, const Entry& entry, std::string result) override;
    void read(Shell& shell, std::uint64_t context) override;
    void read_refused(Shell& shell, std::uint64_t context) override;

    Invariants::DiskOf disks();
    void add(NodeId id, ConfigurationRef founders);
    void start(NodeId id);
    Shell& shell(const std::string& word);
    void step(const std::string& node, Event event);

    // Syncs each disk that is not held.
    void settle();

    void timeout(const std::string& node);
    bool selected(const Message& message, const Words& words) const;
    void deliver(const Words& words);
    void partition(const Words& words);
    void request(const Words& words);
    void status(const Words& words);
    void say(const std::string& line) { out_ += line + "\n"; }

    Options options_;
    Instant now_{Duration(std::chrono::seconds(100))};
    std::map<NodeId, Node> nodes_;
    std::deque<Message> queue_;
    std::vector<Message> delivered_;
    std::map<NodeId, int> group_;
    Invariants invariants_;
    std::string out_;
};

}  // namespace outrider::raft
