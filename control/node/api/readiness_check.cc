#include "control/node/api/readiness_check.h"

#include <utility>

#include "base/log.h"

namespace outrider::node {

ReadinessCheck::ReadinessCheck(uv::Loop& loop, Node& node, const config::ControlSettings& settings)
    : loop_(loop), node_(node), interval_(settings.heartbeat), readiness_(settings.election_timeout) {
    loop_.schedule(*this, Duration(0));
}

void ReadinessCheck::on_timeout(Instant) {
    if (!node_.has_leader()) return loop_.schedule(*this, interval_);
    node_.ask_who_is_heard();
    node_.read(*this);
}

void ReadinessCheck::on_readable() {
    readiness_.on_caught_up(node_.contacts());
    if (!readiness_.starting()) return log_info("the node is ready");
    if (std::string now = obstacle(); now != logged_) {
        log_info("the node is not ready: {}", now);
        logged_ = std::move(now);
    }
    loop_.schedule(*this, interval_);
}

void ReadinessCheck::on_refused(const api::Problem& problem) {
    if (problem.kind != api::Problem::Kind::kNodeStopped) loop_.schedule(*this, interval_);
}

}  // namespace outrider::node
