// A minimal I/O driver around raft::Core, for the scripts of script.h. It carries out the effects on a Disk
// in the order that control/raft/effects.h demands, as the real node (control/node/node.h) does.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <vector>

#include "control/raft/core.h"
#include "tests/control/raft/disk.h"
#include "tests/control/raft/state_machine.h"

namespace outrider::raft {

class Shell {
  public:
    // Receives the shell's output. Its functions run within step() and synced().
    class World {
      public:
        virtual ~World() = default;
        virtual void send(Message message) = 0;

        // Runs before any of the effects is carried out.
        virtual void stepped(Shell& shell, const Effects& effects) = 0;

        virtual void applied(Shell& shell, const Entry& entry, std::string result) = 0;

        // Reports that the read with this context may be served now.
        virtual void read(Shell& shell, std::uint64_t context) = 0;

        virtual void read_refused(Shell& shell, std::uint64_t context) = 0;
    };

    Shell(World& world, NodeId id, Options options, std::uint64_t seed, Disk& disk,
          std::unique_ptr<StateMachine> machine, std::size_t chunk_bytes, Instant now);

    void step(Instant now, Event event);

    // Call this when the disk has synced all writes up to `last`.
    void synced(Instant now, WriteId last);

    // Takes a snapshot of the applied state, and keeps `keep` entries before it in the log.
    void compact(Instant now, std::uint64_t keep);

    Core& core() { return core_; }
    const Core& core() const { return core_; }
    Disk& disk() { return disk_; }
    StateMachine& machine() { return *machine_; }

    // The outcome of the last step.
    std::optional<Outcome> outcome;

  private:
    struct Held {
        Message message;

        // The message is sent once this write is durable.
        WriteId after;
    };
    void carry_out(Effects effects);
    void post(Message message);
    void release_reads();

    World& world_;
    Disk& disk_;
    std::unique_ptr<StateMachine> machine_;
    const std::size_t chunk_bytes_;
    Core core_;

    // The last write that contains a hard state.
    WriteId hard_state_write_;

    WriteId durable_;
    std::deque<Held> held_;
    std::optional<SnapshotMeta> installing_;
    WriteId install_write_;
    LogIndex machine_at_;
    std::vector<Read> reads_;
};

}  // namespace outrider::raft
