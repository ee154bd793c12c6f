#include "proxy/upstream/probe_connections.h"

#include <utility>

#include "filters/retry/attempt_result.h"
#include "proxy/health/probe.h"

namespace outrider::proxy {

ProbeConnections::Probe& ProbeConnections::probe_of(const Ref<Endpoint>& endpoint) {
    const Endpoint* const key = endpoint.get();
    Probe& probe = probes_[key];
    if (probe.endpoint) return probe;
    probe.endpoint = endpoint;
    // The target has no TLS options, because a handshake would send bytes.
    probe.connection =
        http::fetch(context_.loop, {.server = endpoint->address.address},
                    {.connect_timeout = context_.settings.connect_timeout,
                     .connect_only = true,
                     .stay_open = policy::kProbeTime},
                    {.on_done = [this, key](const http::FetchResult& result) { on_end(key, result); }});
    return probe;
}

void ProbeConnections::on_end(const Endpoint* endpoint, const http::FetchResult& result) {
    // A waiter that ends may drop the last other reference.
    const Ref<RefCounted> keep_alive(&context_.cluster);
    uv::Loop& loop = context_.loop;
    const uv::Loop::Event event(loop);
    auto ended = probes_.extract(endpoint);
    const char* const refusal = result.failure ? refusal_reason(*result.failure) : nullptr;
    if (refusal != nullptr && endpoint->address.health)
        context_.picker.health().on_refused(*endpoint->address.health, refusal, loop.now(), loop.wall());
    while (Waiter* const waiter = ended.mapped().waiters.front()) {
        waiter->leave_list();
        waiter->on_probe_end(refusal != nullptr);
    }
}

void ProbeConnections::close_idle() {
    std::erase_if(probes_, [](const auto& entry) { return entry.second.waiters.empty(); });
}

}  // namespace outrider::proxy
