// Simulates a cluster's clients: their watches, and their requests, which they retry at any node until they
// get a reply. The nodes run production code (control/node/node.h).
#pragma once

#include <memory>
#include <unordered_map>
#include <vector>

#include "control/node/node.h"
#include "tests/sim/application.h"
#include "tests/sim/caller.h"
#include "tests/sim/cluster.h"
#include "tests/sim/history.h"

namespace outrider::sim {

class WatchClient;
class LeaseClient;

class KeySpace : public Application {
  public:
    explicit KeySpace(const Profile& profile);
    ~KeySpace() override;

    void begin(Cluster& cluster) override;
    void started(std::uint32_t node) override;
    void crashed(std::uint32_t node) override;
    void timer(const Timer& timer) override;
    void committed(const raft::Entry& entry) override;
    void settled(std::uint32_t node) override;
    store::Command noop_command() const override;
    void healed() override;
    bool idle() const override;
    std::string waiting_for() const override;
    const std::optional<std::string>& violation() const override { return history_.violation(); }
    std::uint64_t operations() const override { return operations_; }

    // ---- for the callers ----

    Cluster& cluster() { return *cluster_; }
    Random& random() { return cluster_->random(); }
    Instant now() const { return cluster_->now(); }
    const Profile& profile() const { return cluster_->profile(); }
    bool injects_faults() const { return cluster_->injects_faults(); }
    History& history() { return history_; }
    bool one_in(std::uint64_t n) { return random().below(n) == 0; }

    // Calls the caller's turn() with `what` at the true time `at`.
    void wake_at(std::uint32_t caller, Instant at, std::uint64_t what = 0);

    // Returns whether the caller has a request in flight.
    bool calling(std::uint32_t caller) const { return calls_[caller].busy; }

    // Sends the request until it gets a reply, and then calls Caller::on_reply(). A caller has at most one
    // request in flight.
    void call(std::uint32_t caller, Request request);

    // Stops waiting for a reply.
    void cancel_call(std::uint32_t caller);

    // Opens a stream from a responsive node to the watcher. It lasts until it is closed or the node crashes.
    std::optional<store::WatchId> open_stream(std::uint32_t node, WatchClient& watcher,
                                              store::WatchRequest request);
    void close_stream(std::uint32_t node, store::WatchId id);

    // Reports that a slow watcher accepts batches again.
    void resume_stream(std::uint32_t node, store::WatchId id);

    void ask_progress(std::uint32_t node, store::WatchId id);

  private:
    enum TimerKind : std::uint16_t { kTurn, kAsk, kSend, kTimeout, kPump, kProgress };
    class Attempt;
    struct Call {
        bool busy = false;
        Request request;
        std::uint64_t attempt = 0;  // unique among all callers

        // The current attempt, and the node at which it waits.
        std::unique_ptr<Attempt> waiting;
        std::uint32_t node = 0;

        // Becomes Reply::asked.
        Instant asked{};

        // Counts the attempts of this request.
        std::uint64_t times = 0;

        store::SessionId session;
        std::uint64_t sequence = 0;

        // True while the attempt opens a session instead of sending the request.
        bool opening = false;
    };

    // The watches of a node's clients.
    struct Streams final : node::WatchSink {
        bool on_watch(store::WatchId id) override;
        node::Node* node = nullptr;
        std::unordered_map<std::uint64_t, WatchClient*> watchers;

        // The index of the last entry after which the node's store was checked.
        std::uint64_t checked = 0;
    };

    void ask(std::uint32_t caller);
    void send(std::uint32_t caller);
    void ask_again(std::uint32_t caller);
    void write(std::uint32_t caller);
    void abandon(Call& call);
    void reply_to_read(std::uint32_t caller);
    void reply_to_write(std::uint32_t caller, const store::Response& response);
    void reply(std::uint32_t caller, Reply reply);
    void pump(std::uint32_t node);
    void check_holders();

    Cluster* cluster_ = nullptr;
    History history_;
    std::vector<Streams> streams_;  // by node
    std::vector<std::unique_ptr<Caller>> callers_;
    std::vector<Call> calls_;
    std::vector<LeaseClient*> holders_;

    // Keeps abandoned attempts alive until the node's turn has ended.
    std::vector<std::unique_ptr<Attempt>> abandoned_;

    std::uint64_t attempts_ = 0;
    std::uint64_t busy_ = 0;
    std::uint64_t operations_ = 0;
    std::size_t changes_checked_ = 0;
};

}  // namespace outrider::sim
