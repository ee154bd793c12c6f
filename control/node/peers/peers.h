// The connections to the other nodes: one TCP connection a pair (single-socket link), frames in order in both directions.
//
// The node with the lower id dials; the other dials as well when nothing has come for kOtherWaits, because a node that
// was cut off may not know that a new one exists. When both have, the newer connection stays; when each holds another for the
// newer, both end, and one is dialled anew.
//
// Each end begins with a Hello (control/proto/node.proto). Who belongs to another cluster, is another node than was called, or
// speaks another protocol gets a Reject with the reason, and both ends log it. So does a member that has another log than
// the one it was met with (known_logs.h): on_log_lost() tells it there.
//
// Invariants
//   * A peer has at most one open link. Frames handed to send() leave in order, in one system call a turn, or are lost
//     together with the link; on_peer_lost() says so.
//   * Nothing that a member says is handed on before the log it has is remembered durably: until then it is set aside.
//   * A link on which nothing was heard for the patience is closed: both ends ping three times as often. TCP alone would
//     go on for minutes after a partition has healed.
//   * What waits for a slow peer is bounded (kQueuedBytesMax), connections that have not said Hello are (kStrangersMax).
//   * A hang-up at any moment, also while it is being written to, is an event like another.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/random.h"
#include "base/result.h"
#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "base/uv/resolver.h"
#include "config/settings.h"
#include "control/node/alarm.h"
#include "control/node/peers/complaints.h"
#include "control/node/peers/known_logs.h"
#include "control/node/peers/peer_tls.h"
#include "control/node/peers/wire.h"
#include "control/node/surroundings.h"
#include "control/raft/types.h"

namespace outrider::node {

inline constexpr std::uint32_t kPeerProtocol = 1;
inline constexpr std::size_t kQueuedBytesMax = std::size_t{64} << 20;
inline constexpr std::size_t kStrangersMax = 64;
inline constexpr Duration kStrangersTold = std::chrono::seconds(30);  // in the log, at most so often
// Bounds the frames up to the Hello, and the Hello itself.
inline constexpr std::size_t kGreetingBytesMax = std::size_t{64} << 10;
inline constexpr Duration kOtherWaits = std::chrono::seconds(1);

class Peers final : public NodePeers {
  public:
    struct Self {
        std::uint64_t cluster_id = 0;
        raft::NodeId id;
        std::string name;
        std::string api_address;
        std::uint64_t log_id = 0;
        PeerTls tls{};
    };

    // `at`: where the others come. `patience`: how long a peer may be silent. `known_logs`: as they were kept.
    Peers(uv::Loop& loop, config::HostPort at, Self self, KnownLogs known_logs, Duration patience,
          std::uint64_t seed);
    ~Peers() override;
    Peers(const Peers&) = delete;
    Peers& operator=(const Peers&) = delete;

    std::uint16_t port() const;

    Result<void> listen(PeersHandler& handler) override;
    void set_taking_part() override { taking_part_ = true; }
    void follow(const raft::Configuration& members) override;
    void forget_others(const raft::Configuration& members) override;
    bool has_met(raft::NodeId peer) const override { return logs_.of(peer) != 0; }
    bool knows(raft::NodeId peer, Knowledge what) const override {
        return (logs_.knowledge_of(peer) & what) != 0;
    }
    bool connected(raft::NodeId peer) const override;
    Status status(raft::NodeId peer) const override;
    bool send(raft::NodeId to, const proto::Frame& frame) override;
    void flush() override;
    void close(std::function<void()> done) override;

  private:
    class Link;
    friend class Link;
    struct Peer {
        raft::NodeId id;
        bool listed = false;  // in the configuration
        config::HostPort address;
        std::string name;
        std::string api_address;
        Link* link = nullptr;  // open
        Link* dialling = nullptr;
        bool resolving = false;
        bool plain_next = false;  // PeerTls::falls_back()
        unsigned failures = 0;
        std::string last_problem;  // in reaching it
        Complaints problems;
        Complaints lost_log;  // it was refused for that, whoever dialled
        std::unique_ptr<Alarm> redial;
    };

    Peer& peer(raft::NodeId id);
    Peer* find(raft::NodeId id);
    const Peer* find(raft::NodeId id) const;
    void dial_later(Peer& peer, bool at_once);
    void dial(raft::NodeId id);
    void connect(Peer& peer, const std::string& ip);
    void dial_failed(raft::NodeId id, const std::string& why);
    void note_problem(Peer& peer, const std::string& why);
    void accept(int fd);
    bool is_node(const tls::Session& session) const;

    // The steps of a link.
    void greet(Link& link);
    bool on_first_frame(Link& link, proto::Frame& frame);
    bool on_hello(Link& link, const proto::Hello& hello);
    std::size_t unlisted_open() const;
    void reject(Link& link, const std::string& why, proto::Reject::Cause cause = proto::Reject::OTHER);
    void on_reject(Link& link, const proto::Reject& reject);
    bool may_end_this_node(const Link& link) const;
    void admit(Link& link);
    void admit_held();
    void keep_logs();
    void hold_new_member(Peer& peer);
    void opened(Link& link, const proto::Hello& hello);
    void ended(Link& link, const std::string& why);
    void note_stranger(const std::string& address, const std::string& why);
    void gone(Link& link);
    proto::Hello hello(raft::NodeId to) const;

    uv::Loop& loop_;
    const config::HostPort at_;
    const Self self_;
    KnownLogs logs_;
    KnownLogs kept_logs_;  // of those, what is durable; and perhaps what is being forgotten
    const Duration patience_;
    Random random_;
    PeersHandler* handler_ = nullptr;  // from listen() on
    uv::Resolver resolver_;
    uv::Acceptor* acceptor_ = nullptr;
    std::map<raft::NodeId, Peer> peers_;
    Complaints refusals_;  // of who dialled, members or not
    std::vector<Link*> links_;
    std::vector<Link*> unsent_;  // with frames of this turn
    proto::Frame incoming_;
    std::optional<Instant> stranger_told_;
    std::function<void()> closed_;
    bool taking_part_ = false;
    bool closing_ = false;
};

}  // namespace outrider::node
