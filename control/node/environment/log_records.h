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

// The format of the whole data directory; raised when an older program could not read it any more.
inline constexpr std::uint32_t kDataFormat = 1;

struct Identity {
    std::uint64_t cluster_id = 0;
    raft::NodeId node;
    std::string name;
    std::string cluster;
    // The initial members of the cluster. Empty on a node that joined later.
    raft::ConfigurationRef founders = std::make_shared<const raft::Configuration>();
};

std::string encode(const Identity& identity);
std::string encode(const raft::HardState& state);
std::string encode_truncation(raft::LogIndex after);
std::string encode(const raft::SnapshotMeta& snapshot, bool installed);
// Encodes into `out`, reusing its memory.
void encode(const raft::Entry& entry, proto::Entry& scratch, std::string& out);

// Takes the log's records in order.
class LogReplay {
  public:
    // The error says what is wrong with this record; nothing more may be added then.
    Result<void> add(std::uint8_t type, std::string_view payload);

    struct State {
        std::optional<Identity> identity;  // nothing: the log is empty
        raft::HardState hard_state;
        raft::SnapshotMeta snapshot;  // index 0: only the founders
        std::vector<raft::Entry> entries;
    };
    // Call this after the last record.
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
