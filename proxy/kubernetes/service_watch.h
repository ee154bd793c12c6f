// Implements `discover = "kubernetes:SERVICE[.NAMESPACE]:PORT"`: lists the Service's EndpointSlices, watches
// them from the list's version, and begins again when the watch ends. Runs on the main thread.
//
// Invariants:
//   * only a list or an event changes the addresses, so they outlast any failure of the API server
//   * each list is a consistent read. A cached one could come from an API server that lags, and would bring
//     deleted pods back
//   * the callback never runs before the constructor has returned, and must not destroy the object
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/random.h"
#include "proxy/kubernetes/api.h"
#include "proxy/kubernetes/endpoint_slices.h"

namespace outrider::kubernetes {

// Returns the time before the next list. `attempts` counts the lists since a watch last stayed open.
//
// The first wait is at most 0.5 s, so that a deleted pod leaves within 1 s even between two watches. Later
// ones grow to between 7.5 and 15 s: 3,000 sidecars then send a recovering API server 270 lists a second.
Duration relist_wait(unsigned attempts, Random& random);

class ServiceWatch final : private Timer {
  public:
    // `addresses` is null before the first list. `failure` says why they are missing or may be out of date.
    using OnChange = std::function<void(const std::set<std::string>* addresses, const std::string& failure)>;
    ServiceWatch(uv::Loop& loop, config::ServicePort target, OnChange on_change);

  private:
    void on_timeout(Instant now) override;
    void list();
    void on_list(const Reply& reply);
    void retry(std::string failure);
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
    http::Fetch list_;
    http::Fetch watch_;
    bool watching_ = false;
    unsigned attempts_ = 0;
    // A list that succeeds does not clear the failure of a watch: the Role may allow only the list.
    std::string failure_;
    bool watch_failed_ = false;
    std::string logged_;
};

}  // namespace outrider::kubernetes
