// Fault injection: a share of the requests is delayed, aborted with an error, or both (first the delay).
#include "filters/filter.h"

namespace outrider::filters {
namespace {

class Fault final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override { return route.fault.has_value(); }
    FilterStatus on_request(Context& c) const override {
        if (!c.route->fault) return Continue{};
        const config::FaultSettings& fault = *c.route->fault;
        if (!c.flags.has(Flag::kDelayInjected)) {
            if (c.random->unit() * 100 >= fault.percent) return Continue{};
            if (fault.delay != Duration(0)) {
                c.flags.set(Flag::kDelayInjected);
                // An abort follows the delay, so this filter must run once more.
                if (fault.abort != 0) --c.position;
                return Delay{fault.delay};
            }
        }
        if (fault.abort == 0) return Continue{};
        return Refuse{Refusal::kFault, fault.abort, {}, {}};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_fault() {
    return std::make_unique<Fault>();
}

}  // namespace outrider::filters
