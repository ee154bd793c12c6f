// A node's environment: its loop, its peer connections and its data directory. Production uses UvLoop, Peers
// and Storage. The simulator (tests/sim) substitutes its own, and so runs the production node.
//
// Everything happens on one thread. Handlers are called from the loop, never from within a call of the node.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/result.h"
#include "base/time.h"
#include "base/timer_wheel.h"
#include "base/wal/files.h"
#include "base/wal/wal.h"
#include "control/node/environment/known_logs.h"
#include "control/node/environment/log_records.h"
#include "control/node/environment/wire.h"
#include "control/raft/effects.h"
#include "control/store/store.h"

namespace outrider::node {

// ---- the loop ---------------------------------------------------------------------------------------------

class TurnHandler {
  public:
    virtual void on_turn_end() = 0;

  protected:
    ~TurnHandler() = default;
};

class NodeLoop {
  public:
    virtual ~NodeLoop() = default;
    // The time of this turn.
    virtual Instant now() = 0;
    // Returns the current time, for measurements within a turn.
    virtual Instant read_clock() = 0;
    virtual void schedule(Timer& timer, Duration after) = 0;
    virtual void cancel(Timer& timer) = 0;
    // Runs the task in a later turn. Any thread may call this, and tasks of one thread keep their order.
    virtual void post(std::function<void()> task) = 0;
    // Calls the handler once, when everything that happened in this turn is over. There is one handler.
    virtual void end_turn_with(TurnHandler& handler) = 0;
};

// ---- the other nodes --------------------------------------------------------------------------------------

class PeersHandler {
  public:
    // The handler may move data out of the frame.
    virtual void on_frame(raft::NodeId from, proto::Frame& frame) = 0;
    virtual void on_peer_connected(raft::NodeId peer) = 0;
    // With `replaced`, a newer connection takes over and on_peer_connected() follows.
    virtual void on_peer_lost(raft::NodeId peer, bool replaced) = 0;
    // These drive the bootstrap (bootstrap.h): the peer has accepted this node's handshake, or was
    // unreachable.
    virtual void on_peer_accepted(raft::NodeId peer) = 0;
    virtual void on_peer_unreachable(raft::NodeId peer) = 0;
    // A trusted member remembers this node with a different log (see Peers::may_stop_this_node). `reason` is
    // a sentence for the operator.
    virtual void on_log_lost(const std::string& reason) = 0;
    // The node at the address of `peer` belongs to another cluster.
    virtual void on_other_cluster(raft::NodeId peer, const std::string& reason) = 0;
    // Persists `logs`, and then calls `done` on the loop's thread.
    virtual void save_known_logs(const KnownLogs& logs, std::function<void()> done) = 0;
    virtual void on_join_ask(const proto::JoinAsk& ask, proto::JoinTell& tell) = 0;

  protected:
    ~PeersHandler() = default;
};

inline constexpr std::size_t kNameBytesMax = 256;  // bounds a peer's self-reported strings

class NodePeers {
  public:
    struct Status {
        std::string name;
        std::string api_address;  // "": not heard yet
        // The handshake has crossed the open connection in both directions.
        bool two_way = false;
    };

    virtual ~NodePeers() = default;
    // Starts accepting connections. The error is for the operator.
    virtual Result<void> listen(PeersHandler& handler) = 0;
    // Marks this node's cluster as established: the node has data, or has finished the bootstrap.
    virtual void set_participating() = 0;
    // Keeps a connection to each of these members.
    virtual void follow(const raft::Configuration& members) = 0;
    // Forgets all other nodes. `members` must be the newest configuration, and committed.
    virtual void forget_others(const raft::Configuration& members) = 0;
    virtual bool knows_log_of(raft::NodeId peer) const = 0;
    virtual bool connected(raft::NodeId peer) const = 0;
    virtual Status status(raft::NodeId peer) const = 0;
    // Returns false if the peer is not connected. Frames are sent in order, or are lost with the connection.
    virtual bool send(raft::NodeId to, const proto::Frame& frame) = 0;
    // Sends everything that was queued in this turn.
    virtual void flush() = 0;
    // Closes all connections, and calls `done` once the loop has released them.
    virtual void close(std::function<void()> done) = 0;
};

// ---- the data directory -----------------------------------------------------------------------------------

class StorageHandler {
  public:
    virtual void on_durable(raft::WriteId last) = 0;
    // The leader's snapshot has replaced the whole state.
    virtual void on_installed(const raft::SnapshotMeta& meta, std::unique_ptr<store::Store> store) = 0;
    // Completes save(). `meta` is empty if the snapshot was superseded or could not be written, for example
    // on a full disk. The log still holds everything then.
    virtual void on_saved(const std::optional<raft::SnapshotMeta>& meta) = 0;
    virtual void on_storage_failed(const std::string& reason) = 0;

  protected:
    ~StorageHandler() = default;
};

class NodeStorage {
  public:
    // The state on the disk at the start. `store` is the snapshot's, or empty.
    struct Found {
        LogReplay::State state;
        std::unique_ptr<store::Store> store;
        wal::Recovery recovery;
        KnownLogs known_logs;
    };
    // `file` is null if the backup failed with `problem`. An empty `problem` means that a snapshot replaced
    // the store.
    using OnBackup =
        std::function<void(std::shared_ptr<wal::File> file, std::uint64_t bytes, const std::string& problem)>;

    virtual ~NodeStorage() = default;
    // The returned state always has an identity.
    virtual Found& found() = 0;
    // `post` runs a task on the loop's thread.
    using Post = std::function<void(std::function<void()>)>;
    virtual void start(StorageHandler& handler, Post post) = 0;

    // Persists the five members of Effects that `write` identifies, if it is set, and may move data out of
    // them. The node calls this for every step, before it executes any other effect.
    virtual void write(raft::Effects& effects) = 0;
    // Fills `data` and `last` from the snapshot of chunk.meta.index. Returns false if that snapshot is gone.
    virtual bool read_chunk(raft::SnapshotChunk& chunk) = 0;

    // Writes a snapshot of the store's current state, one at a time. The store must be collected, and must
    // stay alive and in place until on_saved() or cancel_save().
    virtual void save(store::Store& store, raft::SnapshotMeta meta) = 0;
    // Like save(), but writes a backup to an unlinked file, which disappears when closed.
    virtual void save_backup(store::Store& store, raft::SnapshotMeta meta, OnBackup done) = 0;
    virtual bool saving() const = 0;
    virtual void cancel_save() = 0;
    // The snapshot `saved` is durable, so the entries before `first_kept` may be deleted.
    virtual void compact(const raft::SnapshotMeta& saved, raft::LogIndex first_kept) = 0;

    // Replaces the file `peers`, in call order. Calls `done` on the loop's thread once the file is durable.
    virtual void save_known_logs(const KnownLogs& logs, std::function<void()> done) = 0;
    // Returns the size of the log's files, including preallocated space.
    virtual std::uint64_t disk_bytes() const = 0;
};

}  // namespace outrider::node
