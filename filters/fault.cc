// Injects faults: a share of the requests is delayed, aborted with an error, or delayed and then aborted.
#include "filters/filter.h"

namespace outrider::filters {
namespace {

class Fault final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override { return route.fault.has_value(); }

    FilterStatus on_request(Context& context) const override {
        if (!context.route->fault) return Continue{};
        const config::FaultSettings& fault = *context.route->fault;
        if (!context.flags.has(Flag::kDelayInjected)) {
            if (context.random->unit() * 100 >= fault.percent) return Continue{};
            if (fault.delay != Duration(0)) {
                context.flags.set(Flag::kDelayInjected);
                // An abort follows the delay, so this filter must run once more.
                if (fault.abort != 0) --context.position;
                return Delay{fault.delay};
            }
        }
        if (fault.abort == 0) return Continue{};
        return Refuse{.why = Refusal::kFault, .status = fault.abort};
    }
};

}  // namespace

std::unique_ptr<const Filter> make_fault() {
    return std::make_unique<Fault>();
}

}  // namespace outrider::filters
