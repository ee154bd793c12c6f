#include "tests/sim/process.h"

#include <algorithm>
#include <string>

#include "base/check.h"
#include "control/store/snapshot.h"
#include "tests/sim/cluster.h"

namespace outrider::sim {

// Reports a connection to every node that is up. The Cluster decides which messages are lost.
class Process::Peers final : public node::NodePeers {
  public:
    Peers(Cluster& cluster, std::uint32_t id) : cluster_(cluster), id_(id) {}

    Result<void> listen(node::PeersHandler& to) override {
        handler = &to;
        return {};
    }
    void set_participating() override {}
    void follow(const raft::Configuration&) override {}
    void forget_others(const raft::Configuration&) override {}
    bool knows_log_of(raft::NodeId) const override { return true; }
    bool connected(raft::NodeId peer) const override {
        const auto id = static_cast<std::uint32_t>(peer.value);
        return id != id_ && cluster_.up(id);
    }
    Status status(raft::NodeId peer) const override {
        return {std::to_string(peer.value), "", connected(peer)};
    }
    bool send(raft::NodeId to, const node::proto::Frame& frame) override {
        if (!connected(to)) return false;
        unsent_.emplace_back(static_cast<std::uint32_t>(to.value), frame);
        return true;
    }
    void flush() override {
        for (auto& [to, frame] : std::exchange(unsent_, {}))
            cluster_.send(id_, to, std::move(frame));
    }
    void close(std::function<void()> done) override { done(); }

    node::PeersHandler* handler = nullptr;

  private:
    Cluster& cluster_;
    const std::uint32_t id_;
    std::vector<std::pair<std::uint32_t, node::proto::Frame>> unsent_;
};

class Process::Storage final : public node::NodeStorage {
  public:
    Storage(Cluster& cluster, std::uint32_t id, raft::Disk& disk) : cluster_(cluster), id_(id), disk_(disk) {
        node::Identity identity;
        identity.cluster_id = 1;
        identity.node = {id};
        identity.name = std::to_string(id);
        if (cluster.founders()->find(identity.node) != nullptr) identity.founders = cluster.founders();
        found_.state = {identity, disk.hard_state(), disk.snapshot(), disk.entries()};
        found_.store =
            disk.snapshot().index > raft::LogIndex{} ? read_snapshot() : std::make_unique<store::Store>();
    }

    Found& found() override { return found_; }
    void start(node::StorageHandler& handler, Post post) override {
        handler_ = &handler;
        post_ = std::move(post);
    }
    void write(raft::Effects& effects) override {
        cluster_.stepped(id_, effects);
        disk_.write(effects);
        if (effects.install) installing_ = {*effects.install, *effects.write};
    }
    bool read_chunk(raft::SnapshotChunk& chunk) override {
        const std::string& all = disk_.snapshot_data();
        if (chunk.meta.index != disk_.snapshot().index || chunk.offset > all.size()) return false;
        chunk.data =
            std::make_shared<const std::string>(all.substr(chunk.offset, cluster_.profile().chunk_bytes));
        chunk.last = chunk.offset + chunk.data->size() == all.size();
        return true;
    }

    // The snapshot is serialized later, in saved(). The store keeps changing until then.
    void save(store::Store& store, raft::SnapshotMeta meta) override {
        writer_ = std::make_unique<store::SnapshotWriter>(store);
        meta_ = std::move(meta);
        cluster_.save_later(id_, ++saves_);
    }
    void save_backup(store::Store&, raft::SnapshotMeta, OnBackup done) override {
        done(nullptr, 0, "no backups");
    }
    bool saving() const override { return writer_ != nullptr; }
    void cancel_save() override {
        if (writer_ == nullptr) return;
        writer_.reset();
        handler_->on_saved(std::nullopt);
    }
    void compact(const raft::SnapshotMeta& saved, raft::LogIndex first_kept) override {
        disk_.save_snapshot(saved, std::move(saved_), first_kept);
    }
    void save_known_logs(const node::KnownLogs&, std::function<void()> done) override {
        post_(std::move(done));
    }
    std::uint64_t disk_bytes() const override { return 0; }

    void synced(raft::WriteId last) {
        disk_.sync(last);
        if (installing_ && installing_->write <= last) {
            // If one sync covers several snapshots, only the last one is installed. Snapshots written after
            // this sync do not count.
            const raft::SnapshotMeta meta = installing_->meta;
            installing_.reset();
            handler_->on_installed(meta, read_snapshot());
        }
        handler_->on_durable(last);
    }
    void saved(std::uint64_t save) {
        if (writer_ == nullptr || save != saves_) return;
        saved_.clear();
        while (writer_->next(saved_)) {
        }
        writer_.reset();
        handler_->on_saved(meta_);
    }

  private:
    struct Installing {
        raft::SnapshotMeta meta;
        raft::WriteId write;
    };

    std::unique_ptr<store::Store> read_snapshot() const {
        store::SnapshotReader reader;
        const auto added = reader.add(disk_.snapshot_data());
        auto store = reader.finish();
        require(added.ok() && store.ok(), "a snapshot that a node has written can be read");
        std::string again;
        store::SnapshotWriter writer(**store);
        while (writer.next(again)) {
        }
        require(again == disk_.snapshot_data(), "a restored store has the same snapshot");
        return std::move(*store);
    }

    Cluster& cluster_;
    const std::uint32_t id_;
    raft::Disk& disk_;
    Found found_;
    node::StorageHandler* handler_ = nullptr;
    Post post_;
    std::optional<Installing> installing_;
    std::unique_ptr<store::SnapshotWriter> writer_;
    raft::SnapshotMeta meta_;
    std::string saved_;
    std::uint64_t saves_ = 0;
};

class Process::FireAndForget final : public node::Request {
    void on_applied(const store::Response&) override {}
    void on_readable() override {}
    void on_lease(std::int64_t) override {}
    void on_members(raft::Refusal) override {}
    void on_refused(const api::Problem&) override {}
};

Process::Process(Cluster& cluster, std::uint32_t id, raft::Disk& disk, std::uint64_t seed)
    : cluster_(cluster), id_(id), timers_(cluster.local(id)) {
    const Profile& profile = cluster.profile();
    auto peers = std::make_unique<Peers>(cluster, id);
    auto storage = std::make_unique<Storage>(cluster, id, disk);
    peers_ = peers.get();
    storage_ = storage.get();
    node::Node::Options options;
    options.settings.election_timeout = profile.options.election_timeout;
    options.settings.heartbeat = profile.options.heartbeat;
    options.settings.snapshot_entries = profile.snapshot_entries;
    options.settings.history = profile.history;
    options.consensus = profile.options;
    options.watches.batch_bytes = profile.batch_bytes;
    options.watches.scan_max = profile.scan_max;
    options.seed = seed;
    node_ = std::make_unique<node::Node>(static_cast<node::NodeLoop&>(*this), std::move(peers),
                                         std::move(storage), std::move(options),
                                         [this](node::Node::End end, const std::string& reason) {
                                             require(end == node::Node::End::kPermanent, reason.c_str());
                                             ended_ = true;
                                         });
}

Process::~Process() = default;

Instant Process::now() {
    return cluster_.local(id_);
}

template <typename Event>
void Process::turn(Event&& event) {
    event();
    if (turn_end_ != nullptr) std::exchange(turn_end_, nullptr)->on_turn_end();
}

void Process::start() {
    turn([this] { require(node_->start().ok(), "a simulated node starts"); });
}

void Process::run(const std::function<void(node::Node&)>& event) {
    turn([&] { event(*node_); });
}

void Process::on_frame(std::uint32_t from, node::proto::Frame& frame) {
    turn([&] { peers_->handler->on_frame({from}, frame); });
}

void Process::on_peer_lost(std::uint32_t peer) {
    turn([&] { peers_->handler->on_peer_lost({peer}, /*reconnected=*/false); });
}

void Process::on_connect_result(std::uint32_t peer, bool reached) {
    turn([&] {
        if (!reached) {
            peers_->handler->on_peer_unreachable({peer});
            return;
        }
        peers_->handler->on_peer_accepted({peer});
        peers_->handler->on_peer_connected({peer});
    });
}

void Process::synced(raft::WriteId last) {
    turn([&] { storage_->synced(last); });
}

void Process::saved(std::uint64_t save) {
    turn([&] { storage_->saved(save); });
}

void Process::wake() {
    turn([this] {
        for (const std::function<void()>& task : std::exchange(tasks_, {}))
            task();
        timers_.advance(now());
    });
}

std::optional<Instant> Process::next_wakeup() {
    return tasks_.empty() ? timers_.next_wakeup() : now();
}

void Process::propose(store::Command command) {
    turn([&] { node_->propose(fire_and_forget_.emplace_back(), std::move(command)); });
}

void Process::change_members(raft::ChangeMembership change) {
    turn([&] { node_->change_members(fire_and_forget_.emplace_back(), std::move(change)); });
}

}  // namespace outrider::sim
