#include "control/node/api/readiness_check.h"

#include <utility>

#include "base/log.h"

namespace outrider::node {

ReadinessCheck::ReadinessCheck(uv::Loop& loop, Node& node, const config::ControlSettings& settings)
    : loop_(loop), node_(node), interval_(settings.heartbeat), readiness_(settings.election_timeout) {
    loop_.schedule(*this, Duration(0));
}

void ReadinessCheck::on_timeout(Instant) {
    if (!node_.has_leader()) {
        loop_.schedule(*this, interval_);
        return;
    }
    node_.request_contacts();
    node_.read(*this);
}

void ReadinessCheck::on_readable() {
    readiness_.on_caught_up(node_.contacts());
    if (!readiness_.starting()) {
        log_info("the node is ready");
        return;
    }
    if (std::string current = obstacle(); current != logged_) {
        log_info("the node is not ready: {}", current);
        logged_ = std::move(current);
    }
    loop_.schedule(*this, interval_);
}

void ReadinessCheck::on_refused(const api::Problem& problem) {
    if (problem.kind != api::Problem::Kind::kNodeStopped) loop_.schedule(*this, interval_);
}

}  // namespace outrider::node
