// Collapses identical requests into one call (docs/reference/configuration.md, collapse). The first request
// makes the call. Requests that arrive before the response head wait for that response, and each reads it at
// its own speed. filters/collapse/collapse_policy.h says what may be shared.
//
// A group is a call with its readers. The upstream is read as fast as the fastest reader consumes the
// response. One buffer holds the bytes that slower readers still need. A response of known length is shared
// only up to kKeptMax, so no reader can fall behind. For other responses the last kKeptMax bytes are kept,
// and a reader that lags further is aborted.
#pragma once

#include <string>
#include <unordered_map>
#include <vector>

#include "base/list.h"
#include "base/metrics/metrics.h"
#include "base/uv/loop.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class WorkerContext;

class CollapseLayer final : public Layer, private uv::TurnEnd {
  public:
    // Bounds the length of a shared response, and the buffer for slow readers.
    static constexpr std::size_t kKeptMax = std::size_t{1} << 20;
    static constexpr std::size_t kGroupsMax = 4096;
    static constexpr std::size_t kReadersMax = 1024;  // per group; others go alone

    // `collapsed` counts requests that were served without a call of their own.
    CollapseLayer(WorkerContext& worker, std::vector<std::string> vary, Counter& collapsed, Ref<Layer> next);
    ~CollapseLayer() override;
    ResponseHandle handle(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class Reader;
    class Group;
    void on_turn_end() override;

    WorkerContext& worker_;
    const std::vector<std::string> vary_;
    Counter& collapsed_;
    const Ref<Layer> next_;
    std::unordered_map<std::string, Group*> open_;  // groups that take readers
    // These readers restart or fail at the end of the turn, never inside a callback of another reader's
    // connection.
    List<Reader> deferred_;
};

}  // namespace outrider::proxy
