// One call for identical requests (docs/configuration.md, collapse). The first request makes the call. Requests that come before
// its response begins wait for that response, and each reads it at its own speed. filters/policy/collapse.h says what may be shared.
//
// A group is a call with its readers. The upstream is read as fast as the quickest reader takes the response. What the slower ones
// have not taken is kept once for all of them. A response of known length is shared only up to kKeptMax, so that no reader can fall
// behind. Of a response without a length the last kKeptMax bytes are kept, and a reader that is further behind is cut.
#pragma once

#include <string>
#include <unordered_map>
#include <vector>

#include "base/metrics.h"
#include "base/uv/loop.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

class Worker;

class SharedLayer final : public Layer, private uv::TurnEnd {
  public:
    // The length up to which a response is shared, and the most that is kept for slow readers.
    static constexpr std::size_t kKeptMax = std::size_t{1} << 20;
    static constexpr std::size_t kGroupsMax = 4096;
    static constexpr std::size_t kReadersMax = 1024;  // of a group; others go alone

    // `collapsed` counts requests that were answered without a call of their own.
    SharedLayer(Worker& worker, std::vector<std::string> vary, Counter& collapsed, Ref<Layer> next);
    ~SharedLayer() override;
    Pending ask(const Ref<Request>& request, ResponseSink& sink) override;

  private:
    class Reader;
    class Group;
    void on_turn_end() override;
    // A reader that is to go alone or to fail does so at the end of the turn, not inside a callback of another one's connection.
    void later(const Ref<Reader>& reader);

    Worker& worker_;
    const std::vector<std::string> vary_;
    Counter& collapsed_;
    const Ref<Layer> next_;
    std::unordered_map<std::string, Group*> open_;  // groups that take readers
    std::vector<Ref<Reader>> later_;
};

}  // namespace outrider::proxy
