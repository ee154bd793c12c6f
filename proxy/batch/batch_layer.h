// Sends many small requests in one upstream call (docs/batching.md). The layer buffers and joins
// their bodies, and splits the response. The decisions are in filters/batch/: batch_policy.h says when a call
// is sent, batch_format.h writes its body, and batch_response.h says what happens when the upstream rejects a
// call.
//
// Terms:
//   * A "part" is one client's request, and its "item" is what the part adds to the body of a call.
//   * A "batch" is the Request for one call. It has the request line and headers of the part with the most
//     time left.
//   * A "group" is a set of parts that may share a call. Each group has one queue, which limits its
//     calls in flight.
//   * A "target" is a host, a path and a query. In json-field, it includes the body without its items.
//
// Calls are sent at the end of each event loop iteration, so that requests that arrive in the same iteration
// share a call.
//
// A part with an idempotency key stays in its call after its client's timeout, so that its response can be
// stored. Once all its clients have timed out, a call no longer counts against its queue's limit.
//
// In some formats, a batch looks like a single request. A target must then first prove that its 2xx responses
// can be split (filters/batch/split_proofs.h). Until then each request is a batch of one, outside the queue.
// So is each anonymous request to a target that gives sessions (filters/batch/batch_headers.h).
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/budget.h"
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

// The timer makes the layer check all queues again, at the earliest deadline of any queue.
class BatchLayer final : public Layer, private uv::TurnEnd, private Timer {
  public:
    static constexpr std::size_t kGroupsMax = 1024;                    // further groups are not batched
    static constexpr std::size_t kWaitingMax = 1024;                   // in one queue
    static constexpr std::size_t kResponseMax = std::size_t{8} << 20;  // bytes of a split response

    // Copies `settings` and `metrics`. Batches and unbatched requests both go to `next`.
    BatchLayer(WorkerContext& worker, const config::BatchSettings& settings, const BatchMetrics& metrics,
               Ref<Layer> next);

    ~BatchLayer() override;

    // Passes the request on unchanged if the filters have given it no batch group.
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    // batch_parts.h declares these three.
    struct Group;
    class Part;
    class Batch;

    void on_turn_end() override;
    void on_timeout(Instant now) override;

    // Finds or creates the group. Returns null if a new group would exceed kGroupsMax.
    Ref<Group> group_for(std::string key);

    // Schedules send_from() for the end of the turn.
    void mark_changed(const Ref<Group>& group);

    // Sends the group's calls that are due, and removes the group if it is no longer needed.
    void send_from(const Ref<Group>& group);

    // Raises the alert about the queue if the group's parts have waited for long.
    void report_backlog(const Group& group) const;

    void count(filters::BatchOutcome outcome) const {
        metrics_.outcomes[static_cast<std::size_t>(outcome)]->add();
    }

    // Counts in `charge` what parsing `body` takes. Returns false, and counts nothing, if that does not fit
    // in the memory budget. The charge must end with the current event.
    bool reserve_parser(UnreadCharge& charge, std::string_view body) const;

    // Says whether the responses of `target` can be split: kShared (yes), kUnproven or kUnsplittable.
    filters::BatchOutcome proof_of(std::uint64_t target) const;

    WorkerContext& worker_;
    const config::BatchSettings settings_;
    const BatchMetrics metrics_;
    const Ref<Layer> next_;
    filters::BatchAdmission admission_;
    filters::BatchSplitter splitter_;

    // Holds each group that has a waiting part, a call in flight or a deadline in its queue. Each map key
    // points to Group::key.
    std::unordered_map<std::string_view, Ref<Group>> groups_;

    filters::SplitProofs proofs_;
    std::uint64_t next_id_ = 1;

    // A new queue begins with this BatchQueue::last_duration().
    Duration last_duration_{};

    // This is the memory of all parts that have an item.
    std::size_t parts_bytes_ = 0;

    // on_turn_end() sends from these groups, and fails these parts.
    std::vector<Ref<Group>> changed_;
    List<Part> failing_;
};

}  // namespace outrider::proxy
