// Steps the Raft core, carries out its effects, and handles the events of peers.
#include "control/node/node.h"

#include <utility>

#include <fmt/format.h>

#include "base/log.h"
#include "base/random.h"
#include "control/node/environment/identity.h"

namespace outrider::node {
namespace {

using namespace std::chrono_literals;

// A turn is one iteration of the event loop. The work that on_turn_end() does may create more work, so it
// runs in several passes. After this many passes, the remaining work waits for the next turn.
constexpr unsigned kTurnEndPassesMax = 16;

store::Limits limits_of(const config::ControlSettings& settings) {
    store::Limits limits;
    limits.store_bytes_max = settings.max_store.value;
    return limits;
}

// Sets the lowest bit so that the id is never 0. The id 0 marks a raft::Command that has no client.
std::uint64_t client_id_from(std::uint64_t seed) {
    return mix64(seed + 1) | 1;
}

}  // namespace

Node::Node(NodeLoop& loop, std::unique_ptr<NodePeers> peers, std::unique_ptr<NodeStorage> storage,
           Options options, Fatal fatal)
    : loop_(loop),
      settings_(std::move(options.settings)),
      metrics_(options.metrics),
      fatal_(std::move(fatal)),
      limits_(limits_of(settings_)),
      identity_(*storage->found().state.identity),
      client_id_(client_id_from(options.seed)),
      store_(std::move(storage->found().store)),
      hub_(options.watches),
      history_clock_(settings_.history, settings_.max_store.value),
      peers_(std::move(peers)),
      requests_(RequestTable::Limits(), client_id_),
      next_read_context_(mix64(options.seed + 2)),
      storage_(std::move(storage)) {
    LogReplay::State& state = storage_->found().state;
    const raft::ConfigurationRef newest_members = [&] {
        for (auto it = state.entries.rbegin(); it != state.entries.rend(); ++it) {
            if (it->configuration != nullptr) return raft::ConfigurationRef(it->configuration);
        }
        return raft::ConfigurationRef(state.snapshot.configuration);
    }();
    is_member_ = state.snapshot.configuration->find(identity_.node) != nullptr;
    if (needs_bootstrap(identity_, state)) bootstrap_.emplace(*identity_.founders, identity_.node);

    // A sole voter need not wait for an election timeout. Give its Raft core a start time in the past, so
    // that the election is due at once.
    const bool alone = newest_members->voters() == 1 && newest_members->voter(identity_.node);
    const Instant begin = alone ? loop_.now() - 4 * settings_.election_timeout : loop_.now();
    core_ = std::make_unique<raft::Core>(raft::Start{.id = identity_.node,
                                                     .seed = mix64(options.seed + 3),
                                                     .options = options.consensus,
                                                     .hard_state = state.hard_state,
                                                     .snapshot = state.snapshot,
                                                     .entries = std::move(state.entries)},
                                         begin);
}

Node::~Node() = default;

Result<void> Node::start() {
    if (!bootstrap_) peers_->set_participating();
    if (auto listening = peers_->listen(*this); !listening) return listening;
    storage_->start(*this, [this](std::function<void()> task) { loop_.post(std::move(task)); });
    peers_->follow(members());
    loop_.schedule(housekeeping_timer_, settings_.heartbeat);
    loop_.schedule(watch_progress_timer_, kProgressInterval);
    schedule_timers();
    return {};
}

void Node::close(std::function<void()> done) {
    closed_ = true;
    loop_.cancel(raft_timer_);
    loop_.cancel(lease_expiry_timer_);
    loop_.cancel(housekeeping_timer_);
    loop_.cancel(watch_progress_timer_);
    loop_.cancel(handover_deadline_);
    loop_.cancel(removal_timer_);

    for (const std::uint64_t sequence : requests_.all())
        refuse(sequence, api::kStopped);
    end_walks();
    peers_->close(std::move(done));
}

void Node::fail(const std::string& reason, End end) {
    if (failed_) return;
    failed_ = true;
    fatal_(end, reason);
}

// ---- steps ------------------------------------------------------------------------------------------------

void Node::step(raft::Event event) {
    if (failed_ || closed_) return;
    carry_out(core_->step(loop_.now(), std::move(event)));
    schedule_turn();
}

void Node::carry_out(raft::Effects effects) {
    if (effects.hard_state) hard_state_write_ = *effects.write;
    disk_watch_.on_step(effects, core_->commit_index(), loop_.now());
    storage_->write(effects);

    for (raft::Message& message : effects.send) {
        if (hard_state_write_ <= durable_) {
            send_raft_message(std::move(message));
        } else {
            deferred_messages_.push_back({std::move(message), hard_state_write_});
        }
    }

    if (effects.role) on_role(*effects.role);
    if (effects.configuration) peers_->follow(**effects.configuration);
    if (!effects.apply.empty()) apply(effects.apply);
    for (const std::uint64_t context : effects.reads_refused)
        on_read_refused(context);
    for (const raft::Read& read : effects.reads)
        on_readable(read.context, read.index);
}

// Sends a Raft message. Drops it if the peer is not connected, or if it is a chunk of a snapshot that can no
// longer be read.
void Node::send_raft_message(raft::Message message) {
    if (!peers_->connected(message.to)) return;
    if (auto* chunk = std::get_if<raft::SnapshotChunk>(&message.body)) {
        if (!storage_->read_chunk(*chunk)) return;
    }
    outgoing_.Clear();
    to_proto(message, *outgoing_.mutable_raft());
    peers_->send(message.to, outgoing_);
}

std::string Node::name_of(raft::NodeId node) const {
    if (node == identity_.node) return identity_.name;
    if (node == raft::kNoNode) return "unknown";
    return peers_->status(node).name;
}

void Node::on_role(const raft::RoleChange& change) {
    leader_known_ = leader_known_ || change.leader != raft::kNoNode;
    contact_tracker_.on_leader(loop_.now(), change.leader);
    if (metrics_.leader_changes != nullptr) metrics_.leader_changes->add();
    log_info("term {}: this node is a {}, the leader is {}", change.term.value, raft::to_string(change.role),
             name_of(change.leader));

    if (change.role != raft::Role::kLeader) {
        lease_clock_running_ = false;
        session_clock_.step_down();
        lease_clock_.step_down();
        loop_.cancel(lease_expiry_timer_);
        if (on_handed_over_) loop_.post(std::exchange(on_handed_over_, nullptr));
    }

    // ReadIndex requests to the previous leader may never get a response.
    retry_reads(Duration(0));
    if (change.leader != raft::kNoNode) unpark();
}

void Node::on_durable(raft::WriteId last) {
    if (failed_ || closed_) return;
    durable_ = last;
    disk_watch_.on_durable(last, loop_.now());
    while (!deferred_messages_.empty() && deferred_messages_.front().after <= durable_) {
        send_raft_message(std::move(deferred_messages_.front().message));
        deferred_messages_.pop_front();
    }
    step(raft::Persisted{last});
}

void Node::check_disk() {
    const bool lagged = std::exchange(disk_lags_, disk_watch_.lags(loop_.now()));
    if (disk_lags_ && !lagged)
        log_warning(
            "this node's disk is far behind the other nodes' disks, so the node is unready{}; check the disk "
            "of control.data",
            leads() ? " and is handing over leadership" : "");
    if (lagged && !disk_lags_) log_info("this node's disk has caught up");
    if (disk_lags_ && leads() && !on_handed_over_) handover([] {});
}

void Node::schedule_timers() {
    if (closed_) return;
    if (const auto deadline = core_->next_deadline(); deadline && !bootstrap_) {
        loop_.schedule(raft_timer_, std::max(*deadline - loop_.now(), Duration(0)));
    } else {
        loop_.cancel(raft_timer_);
    }

    if (const auto deadline = lease_clock_.next_deadline()) {
        loop_.schedule(lease_expiry_timer_, std::max(*deadline - loop_.now(), Duration(0)));
    } else {
        loop_.cancel(lease_expiry_timer_);
    }
}

void Node::schedule_turn() {
    if (in_turn_end_) {
        needs_another_pass_ = true;
    } else {
        loop_.end_turn_with(*this);
    }
}

// Batches the turn's work: one proposal, one round of reads, and one write to each peer.
void Node::on_turn_end() {
    in_turn_end_ = true;
    for (unsigned round = 0; round < kTurnEndPassesMax; ++round) {
        needs_another_pass_ = false;
        if (!closed_ && !failed_) {
            dispatch_all();
            begin_proposals();
            begin_reads();
            deliver_watch_events();
        }
        peers_->flush();
        if (!needs_another_pass_) break;
    }
    in_turn_end_ = false;

    if (!closed_ && !failed_ && advance_walks()) needs_another_pass_ = true;
    schedule_timers();
    if (needs_another_pass_) loop_.post([this] { schedule_turn(); });
}

// ---- peers ------------------------------------------------------------------------------------------------

void Node::on_frame(raft::NodeId from, proto::Frame& frame) {
    if (failed_ || closed_) return;
    switch (frame.body_case()) {
        case proto::Frame::kRaft: {
            if (bootstrap_) return;  // dropped like a lost message
            auto message = from_proto(*frame.mutable_raft(), from, identity_.node);
            if (!message) {
                log_warning("ignored a message from {}: {}", peers_->status(from).name, message.error());
                return;
            }
            tell_if_removed(from);
            step(std::move(*message));
            break;
        }
        case proto::Frame::kForward:
            on_forward(from, *frame.mutable_forward());
            break;
        case proto::Frame::kForwardRefused:
            park_or_refuse(frame.forward_refused().sequence(),
                           static_cast<raft::Refusal>(frame.forward_refused().refusal()));
            break;
        case proto::Frame::kLeaseAsk:
            on_lease_ask(from, frame.lease_ask());
            break;
        case proto::Frame::kLeaseTell:
            on_lease_tell(frame.lease_tell());
            break;
        case proto::Frame::kMemberAsk:
            on_member_ask(from, frame.member_ask());
            break;
        case proto::Frame::kMemberTell:
            on_member_tell(frame.member_tell());
            break;
        case proto::Frame::kContactsRequest:
            contact_tracker_.on_request(from, members());
            schedule_turn();
            break;
        case proto::Frame::kContactsResponse:
            contact_tracker_.on_response(from, frame.contacts_response());
            break;
        default:
            break;  // sent by a newer version
    }
}

void Node::on_peer_connected(raft::NodeId) {
    unpark();
}

// If the lost peer is the leader, requests to it may have been lost too, so retry reads and lease requests.
// Commands are not retried, because they could be applied twice. They wait until they are applied, a new
// leader takes over, or they time out.
void Node::on_peer_lost(raft::NodeId peer, bool reconnected) {
    contact_tracker_.on_peer_lost(peer);
    if (closed_ || peer != core_->leader()) return;

    if (!reconnected) step(raft::LeaderGone{peer});
    retry_reads(Duration(0));
    for (const std::uint64_t sequence : requests_.of_kind(RequestTable::Kind::kLease)) {
        RequestTable::Entry* entry = requests_.find(sequence);
        if (entry->sent && !lease_results_.contains(sequence)) park(sequence, *entry);
    }
}

// ---- bootstrap (bootstrap.h) ----

void Node::on_peer_accepted(raft::NodeId peer) {
    if (!bootstrap_) return;
    bootstrap_->accepted_by(peer);
    maybe_finish_bootstrap();
}

void Node::on_peer_unreachable(raft::NodeId peer) {
    if (!bootstrap_) return;
    bootstrap_->not_reached(peer);
    maybe_finish_bootstrap();
}

void Node::maybe_finish_bootstrap() {
    if (failed_ || closed_ || !bootstrap_->done()) return;
    bootstrap_.reset();
    peers_->set_participating();
    log_info("no reachable peer remembers this node with a different log; joining consensus");
    schedule_turn();
}

// Stops this node if it has no data and a peer belongs to a running cluster with a different id. Most likely,
// this node has lost its data, and has then derived a cluster id from its settings. The real id differs from
// the derived one if the cluster was restored from a backup, or began with other members.
void Node::on_other_cluster(raft::NodeId peer, const std::string& reason) {
    // A node that was restored from a backup keeps running. The peer may just belong to the old cluster that
    // the restore replaces.
    if (!bootstrap_ || store_->applied_index() != 0) return;
    const std::string address = parse_member_address(members().find(peer)->address).peer;
    fail(fmt::format("this node has no data, and the node at {} belongs to a different cluster: {} If this "
                     "node was a member and lost its data, remove the member, delete {}, and add the member "
                     "again (outrider ctl member remove, member add, control.join)",
                     address, reason, settings_.data),
         End::kPermanent);
}

void Node::save_known_logs(const KnownLogs& logs, std::function<void()> done) {
    storage_->save_known_logs(logs, std::move(done));
}

// Responds to a node without data that asks for its member id. The node gets an id only if its address
// belongs to a learner in the committed configuration. A voter is refused, because without its data it could
// vote twice and lose entries that it had acknowledged. A learner that once had data is refused too, because
// its earlier acknowledgments could count after a promotion.
void Node::on_join_ask(const proto::JoinAsk& ask, proto::JoinTell& tell) {
    const raft::ConfigurationRef committed = core_->log().configuration_at(core_->commit_index());
    tell.set_cluster_id(identity_.cluster_id);
    tell.set_cluster(identity_.cluster);
    to_proto(*committed, *tell.mutable_members());

    for (const raft::Member& member : committed->members) {
        if (parse_member_address(member.address).peer != ask.address()) continue;
        const bool had_data = peers_->knows_log_of(member.id);
        if (!member.voter && !had_data) {
            tell.set_node_id(member.id.value);
            continue;
        }

        tell.set_lost(true);
        log_warning(
            "rejected a node without data at {}: the member with this address {}. If its data is lost, "
            "remove the member and add it again (outrider ctl member remove, member add)",
            ask.address().substr(0, kNameBytesMax), member.voter ? "is a voter" : "already had data");
    }
}

}  // namespace outrider::node
