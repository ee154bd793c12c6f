#include "proxy/request/worker_context.h"

#include "base/uv/acceptor.h"
#include "proxy/request/exchange.h"

namespace outrider::proxy {

WorkerContext::WorkerContext(unsigned index, const std::atomic<std::size_t>& reserved_idle_max,
                             AccessLogWriter::Worker* access_log, TraceExporter::Buffer& traces)
    : index_(index),
      random_(uv::random_seed()),
      upstream_sockets_{.reserved_idle = ReservedIdle(reserved_idle_max)},
      access_log_(access_log),
      traces_(traces) {
    loop_.enable_splicing();
}

WorkerContext::~WorkerContext() = default;

void WorkerContext::for_each_call(FunctionRef<void(Call&)> visit) {
    const uv::Loop::Event event(loop_);
    // A visit may end any call, which would invalidate an iterator. Instead, move all calls to a second list,
    // and move each one back just before its visit. A call that ends simply leaves whichever list it is in.
    List<Call::Link> unvisited;
    while (Call::Link* const link = open_calls_.front())
        unvisited.push_back(*link);
    while (Call::Link* const link = unvisited.front()) {
        open_calls_.push_back(*link);
        visit(link->call);
    }
}

}  // namespace outrider::proxy
