// Sends many small requests in one call (docs/reference/configuration.md, batch). The layer buffers and joins
// their bodies, and splits the response. filters/policy/batch.h decides when a call is sent, and
// batch_format.h writes its body.
//
// A batch is a Request of its own; its parts are the clients' requests. It has the head of the part that has
// the most time left.
// A group is the set of requests that may share a call, and has one queue.
//
// A part with a key stays in its call after its client's timeout, for the late response. A call that has only
// such parts no longer holds up its queue.
//
// Calls are sent at the end of the turn, so that requests which arrive in one turn share one call.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "base/timer_wheel.h"
#include "base/uv/loop.h"
#include "config/settings.h"
#include "filters/policy/batch.h"
#include "filters/policy/batch_format.h"
#include "proxy/request/response.h"
#include "proxy/snapshot.h"

namespace outrider::proxy {

class Worker;

class BatchLayer final : public Layer, private uv::TurnEnd, private Timer {
  public:
    static constexpr std::size_t kGroupsMax = 1024;                    // further groups are not batched
    static constexpr std::size_t kWaitingMax = 1024;                   // in one queue
    static constexpr std::size_t kResponseMax = std::size_t{8} << 20;  // bytes of one response

    BatchLayer(Worker& worker, const config::BatchSettings& settings, const BatchMetrics& metrics,
               Ref<Layer> next);
    ~BatchLayer() override;
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class Part;
    class Batch;
    void on_turn_end() override;
    void on_timeout(Instant now) override;
    void changed(const std::string& group);
    void defer(const Ref<Part>& part);
    void set_stalled(const std::string& group, bool stalled);
    void send_from(const std::string& group);
    void arm();

    Worker& worker_;
    const config::BatchSettings settings_;
    const policy::BatchFormat format_;
    const BatchMetrics metrics_;
    const Ref<Layer> next_;
    policy::BatchAdmission admission_;
    policy::BatchSplitter splitter_;
    std::unordered_map<std::string, policy::BatchQueue> groups_;
    std::unordered_map<policy::MemberId, Part*> waiting_;
    std::uint64_t next_id_ = 1;
    std::vector<std::string> changed_;  // groups to look at
    // The calls of these groups wait for an endpoint.
    std::unordered_set<std::string> stalled_;
    std::vector<Ref<Part>> deferred_;
};

}  // namespace outrider::proxy
