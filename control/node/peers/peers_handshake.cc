// Implements the handshake between nodes, which decides whether a peer is admitted.
#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/log.h"
#include "control/node/peers/peer_link.h"
#include "control/node/peers/peers.h"

namespace outrider::node {

proto::Hello Peers::hello(raft::NodeId to) const {
    proto::Hello out;
    out.set_protocol(kPeerProtocol);
    out.set_cluster_id(self_.cluster_id);
    out.set_node_id(self_.id.value);
    out.set_name(self_.name);
    out.set_api_address(self_.api_address);
    out.set_to(to.value);
    out.set_log_id(self_.log_id);
    return out;
}

void Peers::send_hello(Link& link) {
    proto::Frame frame;
    *frame.mutable_hello() = hello(link.peer());
    link.send_handshake(std::move(frame));
}

// Handles a frame on a link that is not open yet. Returns false if the link has ended.
bool Peers::on_handshake_frame(Link& link, proto::Frame& frame) {
    if (!self_.tls.accepts(frame, link.channel())) {
        reject(link, kPeerSecretDiffers);
        return false;
    }

    if (frame.has_reject()) {
        on_reject(link, frame.reject());
        return false;
    }
    if (frame.has_hello()) return on_hello(link, frame.hello());
    if (frame.has_join_ask() && !link.dialled()) {
        proto::Frame reply;
        handler_->on_join_ask(frame.join_ask(), *reply.mutable_join_tell());
        link.send_handshake(std::move(reply));
        return true;
    }
    link.end("the first message was not a handshake");
    return false;
}

// Checks the peer's Hello, and admits or rejects the peer. Returns false if the link has ended.
bool Peers::on_hello(Link& link, const proto::Hello& hello) {
    std::string why;
    auto cause = proto::Reject::OTHER;
    const raft::NodeId from{hello.node_id()};
    const Peer* known = find(from);
    const bool is_member = known != nullptr && known->is_member;
    const bool meant_for_another = hello.to() != 0 && raft::NodeId{hello.to()} != self_.id;
    const bool reached_wrong_node = link.dialled() ? from != link.peer() : meant_for_another;

    if (hello.name().size() > kNameBytesMax || hello.api_address().size() > kNameBytesMax ||
        json_escaped(hello.name()) != hello.name()) {
        why = fmt::format(
            "the node's name or address is longer than {} bytes or has characters that are not allowed",
            kNameBytesMax);
    } else if (hello.protocol() != kPeerProtocol) {
        why = fmt::format(
            "this node speaks peer protocol {}, the other speaks {}: upgrade one version at a time",
            kPeerProtocol, hello.protocol());
    } else if (hello.log_id() == 0) {
        why = fmt::format("node {} did not identify its log: run the same version of outrider on all nodes",
                          hello.name());
    } else if (hello.cluster_id() != self_.cluster_id) {
        why = fmt::format(
            "node {} belongs to a different cluster than {} ({:016x}, not {:016x}): make control.peers and "
            "control.cluster the same on both nodes, and check that control.data is the right directory. "
            "After a restore, all nodes need the same backup and --revision",
            hello.name(), self_.name, hello.cluster_id(), self_.cluster_id);
        if (participating_) cause = proto::Reject::OTHER_CLUSTER;
    } else if (from == self_.id || from == raft::kNoNode) {
        why =
            fmt::format("node {} has the same id as {}: two processes must not run with the data of one node",
                        hello.name(), self_.name);
    } else if (reached_wrong_node) {
        why = fmt::format("the address belongs to another node: {} reached {}", hello.name(), self_.name);
    }

    // A limited number of non-members may connect. Such a node may need to learn of its removal, or this node
    // may not know yet that it was added.
    if (why.empty() && !is_member && connected_non_members() >= kUnknownPeersMax)
        why = fmt::format("{} nodes that are not members are already connected", kUnknownPeersMax);
    if (!why.empty()) {
        reject(link, why, cause);
        return false;
    }

    link.hold(hello);
    admit(link);
    if (link.closing()) return false;
    if (link.dialled()) handler_->on_peer_accepted(from);  // it accepted this node's Hello
    return true;
}

// ---- checking a member's log id (known_logs.h) ----

// Opens a held link and processes its buffered frames. A link is "held" from the peer's Hello until the
// peer's log id has been checked. If the peer is a member, the link stays held until the log id is stored on
// disk. The link is rejected if a different log id is already stored for that member.
void Peers::admit(Link& link) {
    const raft::NodeId id{link.peer_hello().node_id()};
    const std::uint64_t log = link.peer_hello().log_id();
    const Peer* known = find(id);
    if (known != nullptr && known->is_member) {
        switch (logs_.match(id, log)) {
            case KnownLogs::LogMatch::kMismatch:
                reject(
                    link,
                    fmt::format("node {} has a new log ({:016x}), but {} remembers a different one "
                                "({:016x}): the node lost its data, or two restores used the same "
                                "--revision. Keep all data directories. If a majority is still running, "
                                "remove the member and add it again with an empty directory (outrider ctl "
                                "member remove, member add). Otherwise save each directory (outrider ctl "
                                "snapshot save --data), and restore the right backup with a new --revision",
                                link.peer_hello().name(), log, self_.name, logs_.of(id)),
                    proto::Reject::LOST_LOG);
                return;
            case KnownLogs::LogMatch::kNew:
                logs_.remember(id, log);
                save_logs();
                return;
            case KnownLogs::LogMatch::kKnown:
                if (durable_logs_.match(id, log) != KnownLogs::LogMatch::kKnown) return;  // not yet durable
                break;
        }
    }

    if (!link.open()) open_link(link, link.peer_hello());
    link.release_held();
}

void Peers::admit_held() {
    for (Link* link : std::vector<Link*>(links_)) {
        if (link->held() && !link->closing()) admit(*link);
    }
}

void Peers::save_logs() {
    handler_->save_known_logs(logs_, [this, logs = logs_] {
        if (closing_) return;
        durable_logs_ = logs;
        admit_held();
    });
}

void Peers::forget_others(const raft::Configuration& members) {
    if (logs_.forget_others(members)) save_logs();
}

// Checks the log id of a connected non-member that has just become a member.
void Peers::hold_new_member(Peer& peer) {
    Link* link = peer.link;
    if (link == nullptr || link->held()) return;
    if (durable_logs_.match(peer.id, link->peer_hello().log_id()) == KnownLogs::LogMatch::kKnown) return;
    link->hold(proto::Hello(link->peer_hello()));
    loop_.post([this] {
        if (!closing_) admit_held();
    });
}

// Returns whether to believe a peer's claim that this node has lost its log, which makes this node stop. If
// this node remembers a log id for that member, the peer must have presented the same id. Reaching the peer
// at the member's address is not enough, because the address may now belong to another control plane with the
// same secret and cluster ID. If no log id is remembered, as after a real loss of data, this node believes a
// member that it has dialed itself. A joining node knows no members and cannot dial, so it believes any peer.
bool Peers::may_stop_this_node(const Link& link) const {
    const bool is_joining =
        std::none_of(peers_.begin(), peers_.end(), [](const auto& p) { return p.second.is_member; });
    if (is_joining) return true;

    const Peer* peer = find(link.peer());
    if (peer == nullptr || !peer->is_member) return false;
    const KnownLogs::LogMatch match = logs_.match(link.peer(), link.peer_hello().log_id());
    return match == KnownLogs::LogMatch::kKnown || (link.dialled() && match == KnownLogs::LogMatch::kNew);
}

void Peers::on_reject(Link& link, const proto::Reject& reject) {
    constexpr std::size_t kReasonBytesMax = 1000;
    // Escape the reason. It comes from another process, which could otherwise forge log lines.
    const std::string reason = json_escaped(reject.reason().substr(0, kReasonBytesMax));
    const Peer* known = find(link.peer());  // null before any Hello

    if (reject.cause() == proto::Reject::LOST_LOG && known != nullptr && !closing_) {
        if (may_stop_this_node(link)) {
            handler_->on_log_lost(fmt::format("{} rejected this node: {}", known->name, reason));
        } else if (link.dialled()) {
            // The claim is not credible. Do not log the peer's reason, which would advise the operator to
            // remove this healthy node.
            link.end(
                "the peer claims that this node lost its data, but has not shown its own log. Check whether "
                "its "
                "address now leads to another control plane, and give each control plane its own secret");
            return;
        }
    }
    if (reject.cause() == proto::Reject::OTHER_CLUSTER && link.dialled() && known != nullptr &&
        known->is_member && !closing_)
        handler_->on_other_cluster(known->id, reason);
    link.end("the peer rejected this node: " + reason);
}

std::size_t Peers::connected_non_members() const {
    return static_cast<std::size_t>(std::count_if(peers_.begin(), peers_.end(), [](const auto& entry) {
        return !entry.second.is_member && entry.second.link != nullptr;
    }));
}

void Peers::reject(Link& link, const std::string& why, proto::Reject::Cause cause) {
    proto::Frame frame;
    frame.mutable_reject()->set_reason(why);
    frame.mutable_reject()->set_cause(cause);
    link.send_handshake(std::move(frame));

    bool should_log = false;
    if (cause == proto::Reject::LOST_LOG) {
        Peer& member = peer({link.peer_hello().node_id()});
        // Throttle by member rather than by text, because the log id in the text may differ with each
        // attempt.
        should_log = member.lost_log.allows(loop_.now());
        // This keeps note_problem() from logging the same text again.
        member.last_problem = why;
    } else {
        should_log = !link.dialled() && refusals_.allows(loop_.now(), why);
    }
    if (should_log) log_warning("rejected a peer: {}", why);
    link.end(why);
}

void Peers::open_link(Link& link, const proto::Hello& peer_hello) {
    const raft::NodeId id{peer_hello.node_id()};
    Peer& known = peer(id);
    if (known.dialling == &link) known.dialling = nullptr;
    if (known.link != nullptr) {
        Link* const old = std::exchange(known.link, nullptr);
        old->end("replaced by a newer connection");
        handler_->on_peer_lost(id, /*reconnected=*/true);
    }

    known.link = &link;
    known.name = peer_hello.name();
    known.api_address = peer_hello.api_address();
    known.failures = 0;
    known.way = 0;
    known.last_problem.clear();
    known.problems.clear();
    loop_.cancel(known.dial_timer);
    link.become_open(id);

    proto::Frame frame;
    if (link.dialled()) {
        frame.mutable_ping();  // acknowledges the peer's Hello immediately
    } else {
        *frame.mutable_hello() = hello({});
    }
    link.send_handshake(std::move(frame));

    log_info("peer {} is connected", known.name);
    handler_->on_peer_connected(id);
}

}  // namespace outrider::node
