// Sends the clients' requests and delivers the replies.
#include "tests/sim/key_space.h"

#include <algorithm>
#include <utility>

#include "tests/sim/kv_client.h"
#include "tests/sim/lease_client.h"
#include "tests/sim/watch_client.h"

namespace outrider::sim {
using namespace std::chrono_literals;

// One attempt of a request. It lives as long as the caller waits for this node.
class KeySpace::Attempt final : public node::Request {
  public:
    Attempt(KeySpace& space, std::uint32_t caller) : space_(space), caller_(caller) {}

  private:
    void on_applied(const store::Response& response) override { space_.reply_to_write(caller_, response); }
    void on_readable() override { space_.reply_to_read(caller_); }
    void on_lease(std::int64_t seconds) override {
        Reply out;
        if (seconds >= 0) out.ttl = seconds;
        space_.reply(caller_, std::move(out));
    }
    void on_members(raft::Refusal) override {}
    void on_refused(const api::Problem&) override { space_.ask_again(caller_); }

    KeySpace& space_;
    const std::uint32_t caller_;
};

KeySpace::KeySpace(const Profile& profile) {
    for (std::uint64_t i = 0; i < profile.clients; ++i) {
        callers_.push_back(std::make_unique<KvClient>(*this));
    }
    for (std::uint64_t i = 0; i < profile.watchers; ++i) {
        callers_.push_back(std::make_unique<WatchClient>(*this));
    }
    for (std::uint64_t i = 0; i < profile.holders; ++i) {
        auto holder = std::make_unique<LeaseClient>(*this);
        holders_.push_back(holder.get());
        callers_.push_back(std::move(holder));
    }
    calls_.resize(callers_.size());
}

KeySpace::~KeySpace() = default;

void KeySpace::begin(Cluster& cluster) {
    cluster_ = &cluster;
    streams_.resize(cluster.nodes_max() + 1);
    for (std::uint32_t id = 0; id < callers_.size(); ++id) {
        callers_[id]->begin(id);
    }
    if (profile().watchers > 0) cluster.wake_at(now() + profile().progress_every, {kProgress, 0, 0});
}

store::Command KeySpace::noop_command() const {
    store::Command nothing;
    nothing.request = store::DeleteRequest{.range = {"none", {}}, .prev_kv = false};
    return nothing;
}

void KeySpace::healed() {
    for (const auto& caller : callers_) {
        caller->healed();
    }
}

bool KeySpace::idle() const {
    if (busy_ > 0) return false;
    for (const auto& caller : callers_) {
        if (!caller->idle()) return false;
    }
    return true;
}

std::string KeySpace::waiting_for() const {
    for (std::size_t id = 0; id < callers_.size(); ++id) {
        if (calls_[id].busy) return "a request of client " + std::to_string(id) + " has no reply";
        if (!callers_[id]->idle()) return "watcher " + std::to_string(id) + " has not got every change";
    }
    return "nothing is waited for";
}

void KeySpace::wake_at(std::uint32_t caller, Instant at, std::uint64_t what) {
    cluster_->wake_at(at, {kTurn, caller, what});
}

void KeySpace::timer(const Timer& timer) {
    abandoned_.clear();
    switch (timer.kind) {
        case kTurn:
            callers_[timer.who]->turn(timer.what);
            return;
        case kAsk:
            if (calls_[timer.who].busy && calls_[timer.who].attempt == timer.what) ask(timer.who);
            return;
        case kSend:
            if (calls_[timer.who].busy && calls_[timer.who].attempt == timer.what) send(timer.who);
            return;
        case kTimeout:
            if (calls_[timer.who].busy && calls_[timer.who].attempt == timer.what) ask_again(timer.who);
            return;
        case kPump:
            pump(timer.who);
            return;
        case kProgress:
            cluster_->wake_at(now() + profile().progress_every, {kProgress, 0, 0});
            for (std::uint32_t node = 1; node < streams_.size(); ++node) {
                if (!cluster_->responsive(node)) continue;
                streams_[node].node->watches().progress_round();
                pump(node);
            }
            return;
    }
}

void KeySpace::call(std::uint32_t id, Request request) {
    Call& call = calls_[id];
    require(!call.busy, "a caller has one request at a time");
    call.busy = true;
    ++busy_;
    call.times = 0;
    call.request = std::move(request);
    if (call.request.kind == Request::Kind::kWrite) ++call.sequence;
    call.attempt = ++attempts_;
    // The attempt is deferred, because this function may run within a node's turn.
    cluster_->wake_at(now(), {kAsk, id, call.attempt});
}

void KeySpace::cancel_call(std::uint32_t id) {
    Call& call = calls_[id];
    if (!call.busy) return;
    abandon(call);
    call.busy = false;
    call.opening = false;
    --busy_;
}

// Makes the node forget the attempt. A command may still take effect.
void KeySpace::abandon(Call& call) {
    if (call.waiting == nullptr) return;
    if (call.waiting->waiting()) streams_[call.node].node->forget(*call.waiting);
    abandoned_.push_back(std::move(call.waiting));
}

// Makes one attempt, which is later refused, completed or lost.
void KeySpace::ask(std::uint32_t id) {
    Call& call = calls_[id];
    abandon(call);
    call.attempt = ++attempts_;
    ++call.times;
    if (call.times == 1 || call.request.kind != Request::Kind::kWrite) call.asked = now();
    if (const std::uint32_t home = callers_[id]->home(); home != 0) call.node = home;
    if (call.node == 0) call.node = cluster_->some_node();
    const Duration t = profile().options.election_timeout;
    // The timeout grows with each attempt, because every retried write adds an entry to an already slow
    // cluster.
    const Duration timeout_max =
        callers_[id]->home() != 0
            ? 2s
            : 2 * t * static_cast<std::int64_t>(1 + std::min<std::uint64_t>(call.times, 40) / 4);
    cluster_->wake_at(now() + cluster_->between(t / 2, timeout_max), {kTimeout, id, call.attempt});
    send(id);
}

// Delivers the request to the node. While the node is paused, the request waits in its socket, and the client
// may time out.
void KeySpace::send(std::uint32_t id) {
    Call& call = calls_[id];
    if (!cluster_->up(call.node)) return;
    if (cluster_->paused(call.node)) {
        cluster_->wake_at(cluster_->paused_until(call.node), {kSend, id, call.attempt});
        return;
    }
    const Request::Kind kind = call.request.kind;
    const bool linearizable = kind == Request::Kind::kRead;
    if (kind == Request::Kind::kWrite) {
        write(id);
        return;
    }
    if (kind != Request::Kind::kKeepAlive && !linearizable) {
        reply_to_read(id);
        return;
    }
    call.waiting = std::make_unique<Attempt>(*this, id);
    cluster_->run(call.node, [&](node::Node& node) {
        if (linearizable)
            node.read(*call.waiting);
        else
            node.ask_lease(*call.waiting, call.request.lease, /*renew=*/true);
    });
}

void KeySpace::ask_again(std::uint32_t id) {
    Call& call = calls_[id];
    abandon(call);
    // The new number makes the timers of the last attempt obsolete.
    call.attempt = ++attempts_;
    call.node = cluster_->some_node();
    cluster_->wake_at(now() + cluster_->between(1ms, 20ms), {kAsk, id, call.attempt});
}

void KeySpace::write(std::uint32_t id) {
    Call& call = calls_[id];
    call.opening = call.session.value == 0;
    store::Command command;
    if (call.opening) {
        command.request = store::SessionOpenRequest{};
    } else {
        command = call.request.command;
        command.session = call.session;
        command.sequence = call.sequence;
    }
    if (profile().sessions_age && injects_faults() && one_in(300)) {
        store::Command age;
        age.request = store::SessionsAgeRequest{store::kSessionIdleMillis / 2 + 1};
        cluster_->propose(call.node, age);
        if (cluster_->up(call.node)) cluster_->propose(call.node, age);
        if (!cluster_->up(call.node)) return;
    }
    call.waiting = std::make_unique<Attempt>(*this, id);
    cluster_->run(call.node, [&](node::Node& node) { node.propose(*call.waiting, std::move(command)); });
}

void KeySpace::reply_to_read(std::uint32_t id) {
    const Call& call = calls_[id];
    const store::Store& from = streams_[call.node].node->store();
    store::Store::RangeResult result = from.range(call.request.range, {});
    Reply out;
    out.status = result.status;
    out.revision = from.revision();
    out.range = std::move(result.response);
    reply(id, std::move(out));
}

void KeySpace::reply_to_write(std::uint32_t id, const store::Response& response) {
    Call& call = calls_[id];
    if (call.opening) {
        if (response.status != store::Status::kOk) history_.violate("a session is not opened");
        call.session = response.session;
        call.sequence = 1;
        abandon(call);
        call.attempt = ++attempts_;
        cluster_->wake_at(now(), {kAsk, id, call.attempt});
        return;
    }
    if (response.status == store::Status::kSessionUnknown) {
        call.session = {};
        if (!profile().sessions_age) history_.violate("a session is forgotten");
    }
    if (response.status == store::Status::kSessionStale) {
        history_.violate("a session's last command is called stale");
    }
    reply(id, {response.status, response.revision, response, {}, {}, {}});
}

void KeySpace::reply(std::uint32_t id, Reply out) {
    Call& call = calls_[id];
    if (injects_faults() && profile().reply_loss > 0 && random().unit() < profile().reply_loss) return;
    out.asked = call.asked;
    cancel_call(id);
    ++operations_;
    // The next request usually goes to the same node.
    if (one_in(4)) call.node = 0;
    // The request is moved out, because the caller may send its next one at once.
    const Request request = std::move(call.request);
    callers_[id]->on_reply(request, out);
}

// ---- nodes ------------------------------------------------------------------------------------------------

void KeySpace::started(std::uint32_t node) {
    Streams& streams = streams_[node];
    streams.node = &cluster_->running(node);
    streams.watchers.clear();
    streams.checked = 0;
    streams.node->set_watch_sink(&streams);
}

void KeySpace::crashed(std::uint32_t node) {
    for (Call& call : calls_) {
        if (call.node == node) abandon(call);
    }
    for (const auto& caller : callers_) {
        caller->crashed(node);
    }
}

void KeySpace::committed(const raft::Entry& entry) {
    history_.committed(entry);
    check_holders();
}

void KeySpace::settled(std::uint32_t node) {
    store::Store& store = streams_[node].node->store();
    if (store.applied_index() == streams_[node].checked) return;
    streams_[node].checked = store.applied_index();
    history_.compare(node, store);
}

// Checks that only the holder changes or deletes its guarded key for as long as it relies on that key, in
// true time.
void KeySpace::check_holders() {
    const auto& changes = history_.changes();
    for (; changes_checked_ < changes.size(); ++changes_checked_) {
        const store::KeyValue& kv = changes[changes_checked_].kv;
        if (kv.key != LeaseClient::kGuarded) continue;
        for (const LeaseClient* holder : holders_) {
            if (!holder->holds()) continue;
            history_.violate("the guarded key is " + (kv.version == 0 ? "deleted" : "given to " + kv.value) +
                             " at revision " + std::to_string(kv.mod_revision.value) + " while " +
                             holder->name() + " holds it");
        }
    }
}

// ---- watches ----------------------------------------------------------------------------------------------

std::optional<store::WatchId> KeySpace::open_stream(std::uint32_t node, WatchClient& watcher,
                                                    store::WatchRequest request) {
    Streams& streams = streams_[node];
    const auto id = streams.node->watches().add(streams.node->store(), std::move(request));
    if (id) streams.watchers[id->value] = &watcher;
    cluster_->wake_at(now(), {kPump, node, 0});
    return id;
}

void KeySpace::close_stream(std::uint32_t node, store::WatchId id) {
    streams_[node].node->watches().remove(id);
    streams_[node].watchers.erase(id.value);
}

void KeySpace::resume_stream(std::uint32_t node, store::WatchId id) {
    streams_[node].node->watches().wake(id);
    cluster_->wake_at(now(), {kPump, node, 0});
}

void KeySpace::ask_progress(std::uint32_t node, store::WatchId id) {
    streams_[node].node->watches().request_progress(id);
    cluster_->wake_at(now(), {kPump, node, 0});
}

void KeySpace::pump(std::uint32_t node) {
    if (cluster_->responsive(node)) {
        cluster_->run(node, [](node::Node& at) { at.schedule_turn(); });
    } else if (cluster_->up(node)) {
        cluster_->wake_at(cluster_->paused_until(node), {kPump, node, 0});
    }
}

bool KeySpace::Streams::on_watch(store::WatchId id) {
    const auto stream = watchers.find(id.value);
    if (stream == watchers.end()) return true;
    WatchClient& watcher = *stream->second;
    if (!watcher.accepts_batches()) return false;  // until resume_stream()
    const store::WatchBatch batch = node->watches().poll(node->store(), id);
    if (batch.kind == store::WatchBatch::Kind::kCancelled) watchers.erase(id.value);
    if (batch.kind != store::WatchBatch::Kind::kNothing) watcher.receive(batch, node->store());
    return true;
}

}  // namespace outrider::sim
