// Implements `discover = "kubernetes:SERVICE[.NAMESPACE]:PORT"` for Discovery, on the main thread. It lists
// the Service's EndpointSlices, and then watches them for changes. When the watch ends, it lists them again.
//
// Invariants:
//   * only a list or an event changes the addresses, so they survive an outage of the API server
//   * each list is a consistent read. A cached one could come from an API server that lags, and would bring
//     deleted pods back
//   * the callback never runs before the constructor has returned, and must not destroy the object
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/member_timer.h"
#include "base/random.h"
#include "proxy/kubernetes/api.h"
#include "proxy/kubernetes/endpoint_slices.h"

namespace outrider::kubernetes {

// Returns the delay before the next list request. `attempts` counts the list requests since a watch
// last stayed open.
//
// The first delay is at most 0.5 s, so a deleted pod is removed within 1 s even between two watches. Later
// delays grow to between 7.5 and 15 s: 3,000 sidecars then send a recovering API server 270 lists a second.
Duration relist_wait(unsigned attempts, Random& random);

class ServiceWatch final {
  public:
    // Receives all addresses, as "ip:port", after each list, burst of events or failure. `addresses` is null
    // until a list has succeeded. `failure` says why addresses are missing or may be stale, and is otherwise
    // empty.
    using OnChange = std::function<void(const std::set<std::string>* addresses, const std::string& failure)>;

    // Sends the first list request from a timer of `loop`. Destroying the object cancels all its requests.
    ServiceWatch(uv::Loop& loop, config::ServicePort target, OnChange on_change);

  private:
    void on_watch_stable();
    void list();
    void on_list(const Reply& reply);
    void on_event(const std::string& type, const nlohmann::json& object);
    void merge();
    void retry(std::string failure, Duration retry_after = {});
    void report();
    std::string selector() const;

    uv::Loop& loop_;
    const std::string service_;
    Resource resource_;
    const OnChange on_change_;
    Random random_;
    EndpointSlices slices_;
    std::optional<EndpointSlices::Merged> merged_;
    std::shared_ptr<Api> api_;
    std::unique_ptr<Api::Call> list_;
    http::Fetch watch_;
    MemberTimer<&ServiceWatch::list> list_timer_{*this};
    MemberTimer<&ServiceWatch::on_watch_stable> watch_stable_timer_{*this};
    MemberTimer<&ServiceWatch::merge> merge_timer_{*this};
    Instant next_merge_{};  // the earliest time
    unsigned attempts_ = 0;

    // A successful list does not clear the failure of a watch, because the pod's Role may allow only lists.
    std::string failure_;

    bool watch_failed_ = false;
    std::string logged_problem_;
};

}  // namespace outrider::kubernetes
