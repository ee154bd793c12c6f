#include "proxy/request/detached_request.h"

#include "proxy/request/worker_context.h"

namespace outrider::proxy {

void DetachedRequest::detach(std::optional<Duration> left) {
    worker_.detached_requests().push_back(*this);
    if (left) worker_.loop().schedule(*this, *left);
}

void DetachedRequest::on_timeout(Instant) {
    const uv::Loop::Event event(worker_.loop());
    on_detached_timeout();
}

}  // namespace outrider::proxy
