// Sends many small requests in one call (docs/explanations/batching.md). The layer buffers and joins their
// bodies, and splits the response. filters/batch/batch_policy.h decides when a call is sent, batch_format.h
// writes its body, and batch_response.h decides what follows a refusal.
//
// A batch is a Request of its own; its parts are the clients' requests. It has the head of the part that has
// the most time left. A group is the set of requests that may share a call, and has one queue.
//
// A part with a key stays in its call after its client's timeout, for the late response. A call that has only
// such parts no longer holds up its queue.
//
// Where a call has the format of a request, a target (host, path and query) must first prove that its 2xx can
// be split. Until then each request is a batch of one, outside the queue. filters/batch/split_proofs.h says
// what follows a 2xx that cannot be split.
//
// Calls are sent at the end of the turn, so that requests which arrive in one turn share one call.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/list.h"
#include "base/timer_wheel.h"
#include "base/uv/loop.h"
#include "filters/batch/batch_format.h"
#include "filters/batch/batch_policy.h"
#include "filters/batch/split_proofs.h"
#include "proxy/request/response.h"
#include "proxy/snapshot/snapshot.h"

namespace outrider::proxy {

class WorkerContext;

class BatchLayer final : public Layer, private uv::TurnEnd, private Timer {
  public:
    static constexpr std::size_t kGroupsMax = 1024;                    // further groups are not batched
    static constexpr std::size_t kWaitingMax = 1024;                   // in one queue
    static constexpr std::size_t kResponseMax = std::size_t{8} << 20;  // bytes of a split response

    BatchLayer(WorkerContext& worker, const config::BatchSettings& settings, const BatchMetrics& metrics,
               Ref<Layer> next);
    ~BatchLayer() override;
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    // batch_parts.h declares these three.
    struct Group;
    class Part;
    class Batch;
    void on_turn_end() override;
    void on_timeout(Instant now) override;
    // Returns null if there are too many groups.
    Ref<Group> group_for(std::string key);
    void mark_changed(const Ref<Group>& group);
    void send_from(const Ref<Group>& group);
    void count(policy::BatchOutcome outcome) const {
        metrics_.outcomes[static_cast<std::size_t>(outcome)]->add();
    }
    // Returns kShared, kUnproven or kUnsplittable.
    policy::BatchOutcome proof_of(std::uint64_t target) const;

    WorkerContext& worker_;
    const config::BatchSettings settings_;
    const BatchMetrics metrics_;
    const Ref<Layer> next_;
    policy::BatchAdmission admission_;
    policy::BatchSplitter splitter_;
    // Holds every group with a waiting part, a call in flight or a crowd. A key points into its group.
    std::unordered_map<std::string_view, Ref<Group>> groups_;
    policy::SplitProofs proofs_;
    std::uint64_t next_id_ = 1;
    // The end of the turn looks at these groups, and fails these parts.
    std::vector<Ref<Group>> changed_;
    List<Part> failing_;
};

}  // namespace outrider::proxy
