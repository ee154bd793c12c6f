// The records of a node's write-ahead log, and the state that the node reads from them when it starts. Pure.
//
// Records (control/proto/node.proto), by type:
//   1 Identity        the node that owns the data; the first record
//   2 HardState       term and vote; the last one counts
//   3 Entry           a Raft entry; it replaces any entry at its index and all later ones
//   4 Truncation      discards the entries after an index
//   5 SnapshotRecord  a snapshot file is durable, and covers the entries up to its index
// The newest Identity, HardState and SnapshotRecord are rewritten before their segments are deleted, so the
// remaining records are always complete.
#pragma once

#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "control/node/environment/wire.h"
#include "control/raft/types.h"

namespace outrider::node {

enum class RecordType : std::uint8_t {
    kIdentity = 1,
    kHardState = 2,
    kEntry = 3,
    kTruncation = 4,
    kSnapshot = 5,
};

// Numbers the format of the whole data directory. Raise it when an older program could not read the data.
inline constexpr std::uint32_t kDataFormat = 1;

// Says to which node and cluster a data directory belongs. It never changes.
struct Identity {
    std::uint64_t cluster_id = 0;
    raft::NodeId node;
    std::string name;
    std::string cluster;

    // The initial members of the cluster. Empty on a node that joined later.
    raft::ConfigurationRef founders = std::make_shared<const raft::Configuration>();
};

// These return the payload of one record.
std::string encode(const Identity& identity);
std::string encode(const raft::HardState& state);
std::string encode_truncation(raft::LogIndex after);

// `installed` marks a snapshot from the leader or from a backup, which replaces all earlier entries.
std::string encode(const raft::SnapshotMeta& snapshot, bool installed);

// Replaces `out` with the entry's payload. Pass the same `scratch` and `out` each time, to
// reuse their memory.
void encode(const raft::Entry& entry, proto::Entry& scratch, std::string& out);

// Rebuilds a node's durable state from the records of its log.
class LogReplay {
  public:
    // Takes the next record, whose `type` is a RecordType. Fails if the record is malformed, out of order or
    // from a newer version. Nothing may be added after a failure.
    Result<void> add(std::uint8_t type, std::string_view payload);

    struct State {
        // There is no identity if the log is empty.
        std::optional<Identity> identity;

        raft::HardState hard_state;

        // Without a snapshot, the index is 0 and the configuration lists the founders.
        raft::SnapshotMeta snapshot;

        // The entries after the snapshot.
        std::vector<raft::Entry> entries;
    };

    // Returns the state after the last record. Fails if the identity or entries after the
    // snapshot are missing.
    Result<State> finish();

  private:
    Result<void> add_identity(std::string_view payload);
    Result<void> add_entry(std::string_view payload);
    Result<void> add_snapshot(std::string_view payload);

    std::optional<Identity> identity_;
    raft::HardState hard_state_;
    std::optional<raft::SnapshotMeta> snapshot_;
    std::deque<raft::Entry> entries_;
    proto::Entry scratch_;
};

}  // namespace outrider::node
