// Applies committed entries to the key space, and drives responses, watches, leases and snapshots.
#include <algorithm>
#include <utility>

#include "base/log.h"
#include "control/api/command.h"
#include "control/node/environment/identity.h"
#include "control/node/node.h"

namespace outrider::node {
namespace {

constexpr std::size_t kExpiredAtOnce = 1000;
// The process counts as stalled if its housekeeping is late by more than this.
constexpr Duration kStallThreshold = std::chrono::seconds(1);
constexpr Duration kSnapshotRetryDelay = std::chrono::seconds(30);

}  // namespace

void Node::apply(std::vector<raft::Entry>& entries) {
    const Instant begun = loop_.read_clock();
    for (raft::Entry& entry : entries) {
        if (failed_) return;
        bytes_since_snapshot_ += entry.bytes();
        if (leads() && !lease_clock_running_ && entry.term == core_->term()) {
            lease_clock_running_ = true;
            lease_clock_.lead(loop_.now(), store_->leases(), settings_.election_timeout);
            session_clock_.lead(loop_.now());
        }
        switch (entry.type) {
            case raft::EntryType::kCommand:
                apply_command(entry);
                break;
            case raft::EntryType::kNoop:
                store_->skip(entry.index.value);
                refuse_sent_before(entry.term);
                break;
            case raft::EntryType::kConfiguration:
                store_->skip(entry.index.value);
                apply_configuration(entry);
                break;
        }
    }

    if (metrics_.apply_seconds != nullptr) metrics_.apply_seconds->observe(loop_.read_clock() - begun);
    if (metrics_.applied != nullptr) metrics_.applied->add(entries.size());
    complete_reads();
    complete_member_changes();
    compact_history();
    consider_snapshot();
}

// Applies one command. If the command came from a client of this node, this also responds to that client.
void Node::apply_command(raft::Entry& entry) {
    std::optional<RequestTable::Entry> waiting;
    if (entry.command.client == client_id_ && entry.command.sequence != 0)
        waiting = requests_.take(entry.command.sequence);

    store::Command decoded;
    if (!waiting) {
        auto command = api::decode_command(*entry.command.data);
        if (!command) {
            fail("entry " + std::to_string(entry.index.value) + ": " + command.error().message +
                 ". Upgrade this node to the version of the others");
            return;
        }
        decoded = std::move(*command);
    }
    const store::Command& command = waiting ? waiting->command : decoded;

    // Deliver pending watch events before a compaction, which would otherwise cancel the watches that
    // lag only slightly.
    if (std::holds_alternative<store::CompactRequest>(command.request)) deliver_watch_events();
    const store::Store::Applied applied = store_->apply(entry.index.value, command);
    hub_.applied(applied.events);
    // Do not update the lease clock for a retried command whose stored response was replayed. That response
    // is stale: a granted lease may be gone by now, and a revoked lease may have been granted again.
    if (lease_clock_running_ && !applied.replayed) update_lease_clock(command, applied.response);
    if (waiting) waiting->request->on_applied(applied.response);
}

void Node::update_lease_clock(const store::Command& command, const store::Response& response) {
    if (response.status != store::Status::kOk) return;
    if (const auto* revoke = std::get_if<store::LeaseRevokeRequest>(&command.request)) {
        // Drop the deadline only if the lease is really gone. The store ignores a late expiry if the same id
        // has been granted again, and that new lease must keep its deadline.
        if (store_->leases().find(revoke->id) == nullptr) lease_clock_.revoked(revoke->id);
    } else if (const auto* grant = std::get_if<store::LeaseGrantResponse>(&response.body)) {
        lease_clock_.granted(lease_time(), grant->id, grant->ttl_seconds);
    }
}

// Fails each request that is still not applied and was sent to the leader of a term before `term`. The
// outcome of such a request is unknown. Lease requests are retried instead of failed.
void Node::refuse_sent_before(raft::Term term) {
    for (const std::uint64_t sequence : requests_.sent_before(term)) {
        RequestTable::Entry* entry = requests_.find(sequence);
        if (entry == nullptr) continue;
        if (entry->kind == Kind::kLease) {
            if (lease_results_.contains(sequence)) continue;
            park(sequence, *entry);  // asking again is harmless
        } else {
            refuse(sequence, api::kLeaderChanged);
        }
    }
}

void Node::apply_configuration(const raft::Entry& entry) {
    // Complete the request for this membership change now. A new leader's no-op entry may follow in the same
    // batch, and applying that entry would fail the request.
    complete_member_changes();

    const bool member = entry.configuration->find(identity_.node) != nullptr;
    if (is_member_ && !member) on_removed();
    is_member_ = member;
    if (entry.index >= core_->log().configuration_index()) peers_->forget_others(*entry.configuration);
}

// ---- watches and leases -----------------------------------------------------------------------------------

void Node::deliver_watch_events() {
    if (sink_ == nullptr) return;
    // Limit the deliveries per call. A lagging watcher queues itself again after each batch, so it could
    // otherwise block the event loop until it had caught up.
    for (std::size_t left = hub_.size() + 1; left > 0; --left) {
        const auto id = hub_.next_ready();
        if (!id) return;
        sink_->on_watch(*id);
    }
    schedule_turn();
}

void Node::notify_watch_progress() {
    hub_.progress_round();
    loop_.schedule(watch_progress_timer_, kProgressInterval);
    schedule_turn();
}

// Returns the current time for the lease clock. If this process was stalled, it first extends all leases by
// the length of the stall. Clients could not renew during that time, so every sidecar's registration and
// every leader's lease might otherwise expire at once.
Instant Node::lease_time() {
    const Duration extension =
        lease_clock_.compensate_stall(loop_.now(), kStallThreshold + settings_.heartbeat);
    if (extension > Duration(0))
        log_warning("this node was stalled for {:.1f} s; all leases were extended by that time",
                    seconds_of(extension));
    return loop_.now();
}

void Node::expire_leases() {
    if (!lease_clock_running_) return;
    for (const store::LeaseId id : lease_clock_.expired(lease_time(), kExpiredAtOnce))
        propose_own(store_->expiry(id));
}

void Node::age_sessions() {
    if (!leads()) return;
    const auto millis = session_clock_.tick(loop_.now());
    if (millis && !store_->sessions().all().empty()) propose_own(store::SessionsAgeRequest{*millis});
}

void Node::compact_history() {
    history_clock_.note(loop_.now(), store_->revision());
    if (!leads() || store_->collecting()) return;
    const auto revision = history_clock_.due(
        loop_.now(), {store_->revision(), store_->compacted(), store_->bytes(), store_->history_bytes()});
    if (revision) propose_own(store::CompactRequest{*revision});
}

// Proposes a command for which no client waits.
template <typename Request>
void Node::propose_own(const Request& request) {
    store::Command command;
    command.request = request;
    proposals_.push_back(
        {.command = {.data = std::make_shared<const std::string>(api::encode_command(command))},
         .from = raft::kNoNode});
    schedule_turn();
}

// ---- snapshots --------------------------------------------------------------------------------------------

void Node::consider_snapshot() {
    const raft::LogIndex applied{store_->applied_index()};
    const std::uint64_t entries = applied.value - core_->log().snapshot().index.value;
    const bool enough_entries = entries >= settings_.snapshot_entries;
    const bool enough_bytes = bytes_since_snapshot_ >= std::max(kSnapshotBytes, store_->bytes());
    if ((!enough_entries && !enough_bytes) || storage_->saving() || entries == 0) return;
    if (store_->collecting() || loop_.now() < no_snapshot_before_) return;  // advance_walks() retries

    bytes_since_snapshot_ = 0;
    storage_->save(*store_, applied_meta());
}

raft::SnapshotMeta Node::applied_meta() const {
    const raft::LogIndex applied{store_->applied_index()};
    return {applied, core_->log().term(applied).value_or(raft::Term{}),
            core_->log().configuration_at(applied)};
}

void Node::on_saved(const std::optional<raft::SnapshotMeta>& meta) {
    schedule_turn();  // resumes waiting walks
    if (!meta) no_snapshot_before_ = loop_.now() + kSnapshotRetryDelay;
    if (!meta || failed_ || closed_) return;
    if (meta->index <= core_->log().snapshot().index) return;

    const raft::LogIndex kept = first_kept(meta->index);
    log_info("saved a snapshot at entry {}; the log now begins at entry {}", meta->index.value, kept.value);
    storage_->compact(*meta, kept);
    step(raft::Compact{meta->index, kept});
}

// Returns the first entry to keep after a snapshot. A short tail of the log is always kept, and a longer one
// if a slow follower needs it. A follower that is even further behind gets the snapshot.
raft::LogIndex Node::first_kept(raft::LogIndex snapshot) const {
    const raft::Log& log = core_->log();
    const raft::LogIndex wanted = std::min(core_->low_water_mark(), snapshot) + 1;
    raft::LogIndex kept = snapshot + 1;
    std::uint64_t entries = 0;
    std::uint64_t bytes = 0;
    while (kept > log.first_index()) {
        const std::uint64_t next = log.at(kept - 1).bytes();
        const bool within_tail =
            entries < settings_.snapshot_entries / kTailDivisor && bytes + next <= kTailBytes;
        const bool needed_by_follower =
            kept > wanted && entries < settings_.snapshot_entries && bytes + next <= kSnapshotBytes;
        if (!within_tail && !needed_by_follower) break;
        ++entries;
        bytes += next;
        kept = kept - 1;
    }
    return kept;
}

void Node::on_installed(const raft::SnapshotMeta& meta, std::unique_ptr<store::Store> store) {
    if (failed_ || closed_) return;
    log_info("installed the leader's snapshot of entry {}", meta.index.value);

    interrupt_walks();
    const store::Revision previous_revision = store_->revision();
    store_ = std::move(store);
    bytes_since_snapshot_ = 0;
    hub_.restored(previous_revision, *store_);

    is_member_ = meta.configuration->find(identity_.node) != nullptr;
    if (meta.index >= core_->log().configuration_index()) peers_->forget_others(*meta.configuration);

    // Fail the requests in flight with an unknown outcome, because the snapshot may or may not include them.
    // Even if the snapshot covers a request's log index, another leader may have overwritten the entry at
    // that index. Pass the next term, so that the requests of the current term fail too.
    refuse_sent_before(raft::Term{core_->term().value + 1});
    complete_reads();
    schedule_turn();
}

}  // namespace outrider::node
