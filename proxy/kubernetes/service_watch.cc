#include "proxy/kubernetes/service_watch.h"

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <utility>

#include "base/backoff.h"
#include "base/log.h"
#include "base/uv/acceptor.h"

namespace outrider::kubernetes {

namespace {

constexpr Duration kSliceListTimeout = std::chrono::seconds(10);
// A watch that has stayed open this long counts as a success.
constexpr Duration kWatchStableAfter = std::chrono::seconds(3);
// A longer Retry-After is cut to this, because the addresses are not updated meanwhile.
constexpr Duration kRelistRetryAfterMax = std::chrono::seconds(15);
// Passing the addresses on takes time for each of them, so the events that follow a merge are collected for
// this long: 0.1 s with 4,000 pods. The first event after a quiet period does not wait.
constexpr Duration kMergeGapPerAddress = std::chrono::microseconds(25);

// Every pod has an address in the Kubernetes cluster's primary IP family. The API server's Service always
// uses that family, so its address shows which family is primary.
bool primary_family_is_ipv6() {
    const char* const host = std::getenv("KUBERNETES_SERVICE_HOST");
    return host != nullptr && std::strchr(host, ':') != nullptr;
}

}  // namespace

Duration relist_wait(unsigned attempts, Random& random) {
    return backoff(attempts, std::chrono::milliseconds(500), std::chrono::seconds(15), random);
}

ServiceWatch::ServiceWatch(uv::Loop& loop, config::ServicePort target, OnChange on_change)
    : loop_(loop),
      service_(target.service),
      resource_{
          .group = "discovery.k8s.io", .plural = "endpointslices", .ns = target.ns, .verbs = "list, watch"},
      on_change_(std::move(on_change)),
      random_(uv::random_seed()),
      slices_(std::move(target), primary_family_is_ipv6()) {
    loop_.schedule(list_timer_, Duration(0));
}

std::string ServiceWatch::selector() const {
    return "labelSelector=kubernetes.io%2Fservice-name%3D" + service_;
}

void ServiceWatch::on_watch_stable() {
    attempts_ = 0;
    if (failure_.empty()) return;
    failure_.clear();
    report();
}

void ServiceWatch::list() {
    if (!api_) {
        auto api = Api::open(loop_);
        if (!api) {
            retry(api.error().message);
            return;
        }
        api_ = std::move(*api);
        if (resource_.ns.empty()) resource_.ns = api_->own_namespace();
    }
    list_ = api_->call(resource_, "GET", "?" + selector(), "", kSliceListTimeout,
                       [this](Reply& reply) { on_list(reply); });
}

void ServiceWatch::on_list(const Reply& reply) {
    const std::string version = reply.failure.empty() ? slices_.replace(reply.body) : "";
    if (version.empty()) {
        watch_failed_ = false;
        retry(reply.failure.empty() ? "the API server sent an invalid list of EndpointSlices" : reply.failure,
              reply.retry_after);
        return;
    }
    if (!watch_failed_) failure_.clear();

    loop_.schedule(watch_stable_timer_, kWatchStableAfter);
    watch_ = api_->watch(resource_, selector(), version, std::bind_front(&ServiceWatch::on_event, this),
                         [this](const std::string& failure, Duration retry_after) {
                             loop_.cancel(watch_stable_timer_);
                             watch_failed_ = !failure.empty();
                             retry(failure, retry_after);
                         });
    merge();
}

void ServiceWatch::on_event(const std::string& type, const nlohmann::json& object) {
    slices_.apply(type, object);
    if (merge_timer_.scheduled()) return;
    loop_.schedule(merge_timer_, std::max(next_merge_ - loop_.now(), Duration(0)));
}

void ServiceWatch::merge() {
    loop_.cancel(merge_timer_);
    merged_ = slices_.merge();
    next_merge_ = loop_.now() + kMergeGapPerAddress * static_cast<int>(merged_->addresses.size());
    report();
}

void ServiceWatch::retry(std::string failure, Duration retry_after) {
    failure_ = std::move(failure);
    loop_.schedule(list_timer_,
                   std::max(relist_wait(attempts_, random_), std::min(retry_after, kRelistRetryAfterMax)));
    ++attempts_;
    report();
}

// Calls on_change_, and logs the current problem if it has changed.
void ServiceWatch::report() {
    const std::string name = "Service " + (resource_.ns.empty() ? service_ : service_ + "." + resource_.ns);
    std::string text = failure_;
    if (merged_ && !merged_->problem.empty())
        text += (text.empty() ? "" : ". Last seen: ") + merged_->problem;
    if (text != logged_problem_) {
        if (text.empty()) {
            log_info("{}: its endpoints are up to date", name);
        } else {
            log_warning("{}: {}", name, text);
        }
        logged_problem_ = text;
    }
    on_change_(merged_ ? &merged_->addresses : nullptr, text.empty() ? text : name + ": " + text);
}

}  // namespace outrider::kubernetes
