// A simulated client that watches a range of keys through any node, as control/client does. After a
// disconnection it resumes where it stopped, and after a compaction it reads the range again. It checks
// against the History that it gets each wanted change exactly once, and in order.
#pragma once

#include "control/store/watch_hub.h"
#include "tests/sim/caller.h"

namespace outrider::sim {

class KeySpace;

class WatchClient : public Caller {
  public:
    explicit WatchClient(KeySpace& space) : space_(space) {}

    void begin(std::uint32_t id) override;
    void turn(std::uint64_t what) override;
    void on_reply(const Request& request, const Reply& reply) override;
    void crashed(std::uint32_t node) override;
    void healed() override;
    bool idle() const override;

    // Returns false while the client simulates a slow reader.
    bool accepts_batches() const { return !slow_; }

    // Takes a batch from the node whose store is `store`.
    void receive(const store::WatchBatch& batch, const store::Store& store);

  private:
    // The argument of turn() is a Turn. For kResume, kTurnKinds * resumes_ is added, so that an outdated
    // timer can be recognized.
    enum Turn : std::uint64_t { kOpen, kBreak, kResume, kAskProgress };
    static constexpr std::uint64_t kTurnKinds = 8;

    void open();
    void reread();
    void disconnect();
    void open_soon();
    bool wants(const store::KeyValue& kv) const;

    // Returns the index of the first wanted change in History::changes(), from `place` on.
    std::size_t next_wanted(std::size_t place) const;

    void take(const store::WatchBatch& batch, const store::Store& store);
    void check_event(const store::WatchBatch::Event& event, const store::Store& store);
    void skip_to(store::Revision next);
    void violate(const std::string& what);

    KeySpace& space_;
    std::uint32_t id_ = 0;
    store::WatchRequest request_;

    // True once next_ has been chosen.
    bool started_ = false;

    // True if a compaction has overtaken the client, which must read the range again.
    bool compacted_ = false;

    // History::latest_seen_revision() at the start of that read.
    store::Revision floor_;

    // The first revision of the current stream.
    store::Revision start_;

    // All wanted changes before this revision have been received.
    store::Revision next_;

    // All wanted changes before this index of History::changes() have been received, fragments included.
    std::size_t place_ = 0;

    std::uint32_t node_ = 0;  // 0: not connected
    store::WatchId stream_;
    bool slow_ = false;
    std::uint64_t resumes_ = 0;
};

}  // namespace outrider::sim
