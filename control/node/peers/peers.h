// Manages the connections to the other nodes: one TCP connection per pair, with ordered frames
// in both directions.
//
// The node with the lower id dials. The other node also dials after kHigherIdDialDelay, because a partitioned
// node may not know that a new member exists. If both dial, the newer connection wins. If the ends disagree
// on which is newer, both connections close and one is redialed.
//
// Each end starts the handshake with a Hello (control/proto/node.proto). A peer with the wrong cluster, node
// id or protocol gets a Reject with the reason, and both ends log it. So does a member whose log differs from
// the remembered one (known_logs.h); that member's handler gets on_log_lost().
//
// Invariants
//   * A peer has at most one open link. Frames passed to send() are sent in order, in one system call per
//     turn, or are lost with the link. on_peer_lost() reports the loss.
//   * A member's frames are buffered until its log id is durably remembered.
//   * A link that is silent for `silence_timeout` is closed; both ends ping three times per timeout. TCP
//     alone would take minutes to recover after a partition has healed.
//   * Output to a slow peer is bounded by kQueuedBytesMax, and connections without a Hello by
//   kUnknownPeersMax.
//   * A hang-up is an ordinary event at any moment, even during a write.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/log_throttle.h"
#include "base/member_timer.h"
#include "base/random.h"
#include "base/result.h"
#include "base/uv/acceptor.h"
#include "base/uv/loop.h"
#include "base/uv/resolver.h"
#include "control/node/environment/environment.h"
#include "control/node/environment/known_logs.h"
#include "control/node/environment/wire.h"
#include "control/node/peers/peer_tls.h"
#include "control/raft/types.h"

namespace outrider::node {

inline constexpr std::uint32_t kPeerProtocol = 1;

inline constexpr std::size_t kQueuedBytesMax = std::size_t{64} << 20;

// Bounds the inbound connections that are still in their handshake, and separately those of non-members.
inline constexpr std::size_t kUnknownPeersMax = 64;

inline constexpr Duration kUnknownPeerLogInterval = std::chrono::seconds(30);

// Bounds the frames up to the Hello, and the Hello itself.
inline constexpr std::size_t kHandshakeBytesMax = std::size_t{64} << 10;

inline constexpr Duration kHigherIdDialDelay = std::chrono::seconds(1);

class Peers final : public NodePeers {
  public:
    // Holds what this node presents to its peers in a handshake, and what it requires of them.
    struct Self {
        std::uint64_t cluster_id = 0;
        raft::NodeId id;
        std::string name;
        std::string api_address;
        std::uint64_t log_id = 0;
        PeerTls tls;
    };

    // listen() will bind the address `at`. `known_logs` is the table that was read from disk. `seed`
    // randomizes the delays between connection attempts.
    Peers(uv::Loop& loop, config::HostPort at, Self self, KnownLogs known_logs, Duration silence_timeout,
          std::uint64_t seed);

    ~Peers() override;
    Peers(const Peers&) = delete;
    Peers& operator=(const Peers&) = delete;

    // Returns the port on which the node listens, or 0 before listen() and after close().
    std::uint16_t port() const;

    // These implement NodePeers, which documents them.
    Result<void> listen(PeersHandler& handler) override;
    void set_participating() override { participating_ = true; }
    void follow(const raft::Configuration& members) override;
    void forget_others(const raft::Configuration& members) override;
    bool knows_log_of(raft::NodeId peer) const override { return logs_.of(peer) != 0; }
    bool connected(raft::NodeId peer) const override;
    Status status(raft::NodeId peer) const override;
    bool send(raft::NodeId to, const proto::Frame& frame) override;
    void flush() override;
    void set_secrets(const std::vector<std::string>& secrets) override;
    void close(std::function<void()> done) override;

  private:
    class Link;
    friend class Link;
    struct Peer {
        Peer(Peers& peers, raft::NodeId node) : owner(peers), id(node) {}
        void dial() { owner.dial(id); }

        Peers& owner;
        const raft::NodeId id;

        // True if the current Raft configuration lists this node.
        bool is_member = false;

        config::HostPort address;
        std::string name;
        std::string api_address;

        // The open connection, or null.
        Link* link = nullptr;

        // The outbound connection that is not open yet, or null.
        Link* dialling = nullptr;

        bool resolving = false;

        // The last known addresses of the peer's name. They stay in use while DNS fails.
        std::vector<std::string> ips;

        // The index into PeerTls::to_dial() of the current or next attempt.
        std::size_t way = 0;

        unsigned failures = 0;
        std::string last_problem;  // last connection failure
        LogThrottle problems;
        // Throttles the warning that this peer has lost its write-ahead log.
        LogThrottle lost_log;
        MemberTimer<&Peer::dial> dial_timer{*this};
    };

    // Returns the peer's entry, which is created if it is missing.
    Peer& peer(raft::NodeId id);

    Peer* find(raft::NodeId id);
    const Peer* find(raft::NodeId id) const;
    void dial_later(Peer& peer, bool at_once);
    void dial(raft::NodeId id);
    void connect(Peer& peer, const std::string& ip);
    void dial_failed(raft::NodeId id, const std::string& why);
    void note_problem(Peer& peer, const std::string& why);
    void accept(int fd);
    bool has_node_certificate(const tls::Session& session) const;

    // These handle a link from its handshake to its end.
    void send_hello(Link& link);
    bool on_handshake_frame(Link& link, proto::Frame& frame);
    bool on_hello(Link& link, const proto::Hello& hello);
    std::size_t connected_non_members() const;
    void reject(Link& link, const std::string& why, proto::Reject::Cause cause = proto::Reject::OTHER);
    void on_reject(Link& link, const proto::Reject& reject);
    bool may_stop_this_node(const Link& link) const;
    void admit(Link& link);
    // Calls admit() for each link that waits for its peer's log id to become durable.
    void admit_held();
    void save_logs();
    void hold_new_member(Peer& peer);
    void open_link(Link& link, const proto::Hello& hello);
    void on_link_ended(Link& link, const std::string& why);
    void note_unknown_peer(const std::string& address, const std::string& why);
    void on_link_closed(Link& link);
    proto::Hello hello(raft::NodeId to) const;

    uv::Loop& loop_;
    const config::HostPort listen_address_;
    Self self_;
    KnownLogs logs_;

    // The last version of logs_ that has reached the disk.
    KnownLogs durable_logs_;

    const Duration silence_timeout_;
    Random random_;
    PeersHandler* handler_ = nullptr;  // from listen() on
    uv::Resolver resolver_;
    uv::Acceptor* acceptor_ = nullptr;
    std::map<raft::NodeId, Peer> peers_;
    LogThrottle refusals_;  // rejections of inbound peers
    std::vector<Link*> links_;

    // The links with queued frames, which flush() sends.
    std::vector<Link*> unsent_;

    proto::Frame incoming_;
    std::optional<Instant> unknown_peer_logged_at_;
    std::function<void()> closed_;
    bool participating_ = false;
    bool closing_ = false;
};

}  // namespace outrider::node
