// Remembers each other member's log id, to detect a node that has lost its data. Pure.
//
// A write-ahead log gets a random id when it is created (base/wal/format.h), and keeps it on any disk. A
// wiped node creates a new log under its old name, and has forgotten its votes and acknowledgements. Counted
// as the same voter, it could elect a leader that lacks an acknowledged write. So each node sends its log id
// in the handshake (Hello, control/proto/node.proto). The receiver persists a member's id before it processes
// that member's first Raft message. A member with a different log is rejected, and stops.
//
// A member that sends no log id runs the previous version, and is accepted even if its log is known.
// Otherwise a failed upgrade could not be rolled back. So a wiped node passes while it runs that version.
// Such a member is trusted less: its claim that this node lost its log does not stop this node
// (Peers::on_reject).
//
// Three cases go undetected:
//   * A log was rolled back to an earlier state, by a virtual machine snapshot or a copy.
//   * No peer that the wiped node reaches has seen its old log (control/node/peers/bootstrap.h makes that
//     rare).
//   * Only earlier versions have seen the old log.
//
// Each record also holds the features that the member's version supports (Feature). A command that a member
// cannot decode stops it at every start. So a new command enters the log only once every member has announced
// support. Features are persisted, so that this also works while a member is down.
//
// The data directory's file `peers` holds one frame (control/node/peers/frame.h) with a
// control.node.KnownLogs.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "base/result.h"
#include "control/raft/types.h"

namespace outrider::node {

inline constexpr std::uint32_t kKnownLogsFormat = 1;
inline constexpr std::size_t kKnownLogsBytesMax = std::size_t{64} << 10;

// These are bit flags. A value is never reused.
enum Feature : std::uint32_t {
    kFeatureSessions = 1,  // client sessions, and store::SessionsAgeRequest
    kFeatureHeard = 2,     // responds to HeardAsk
};
inline constexpr std::uint32_t kOwnFeatures = kFeatureSessions | kFeatureHeard;

class KnownLogs {
  public:
    enum class LogMatch : std::uint8_t {
        kKnown,     // same as the remembered log
        kNew,       // none is remembered yet
        kMismatch,  // the remembered log was lost
        // The peer's version sends no log id. It is accepted even if a log is remembered.
        kNotSent,
    };
    // `log` is 0 if the peer sent no log id.
    LogMatch match(raft::NodeId node, std::uint64_t log) const;
    // Returns the node's remembered log id, or 0.
    std::uint64_t of(raft::NodeId node) const;
    // Remembers the log of a node that was not seen before.
    void remember(raft::NodeId node, std::uint64_t log);
    // Returns the features that the node announced last, or 0 for an unknown node.
    std::uint32_t features_of(raft::NodeId node) const;
    // Stores a known node's features. Returns whether they changed.
    bool set_features(raft::NodeId node, std::uint32_t features);
    // Forgets non-members, and returns whether there were any. `members` must be committed. Ids are never
    // reused, so nothing is lost.
    bool forget_others(const raft::Configuration& members);

    bool operator==(const KnownLogs&) const = default;

  private:
    friend std::string encode(const KnownLogs& logs);
    struct Known {
        std::uint64_t log = 0;
        std::uint32_t features = 0;
        bool operator==(const Known&) const = default;
    };
    std::map<raft::NodeId, Known> logs_;
};

std::string encode(const KnownLogs& logs);
// The error says what is wrong with the file's bytes.
Result<KnownLogs> parse_known_logs(std::string_view bytes);

}  // namespace outrider::node
