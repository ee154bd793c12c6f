// Chooses the cluster by the shard key that [route.ranges] names, and rejects a request without that key.
// This filter precedes idempotency and batching, because requests for different clusters must never be
// deduplicated or batched together.
#include <string>

#include "filters/filter.h"
#include "filters/routing/key_ranges.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

class Ranges final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override { return route.ranges.has_value(); }

    FilterStatus on_request(Context& context) const override {
        if (!context.route->ranges) return Continue{};
        const config::RangesSettings& ranges = *context.route->ranges;
        const std::string_view key = select_key(ranges.key, context);
        if (key.empty())
            return Refuse{.why = Refusal::kNoRangesKey,
                          .detail = missing_key_detail(ranges.key, *context.arena)};
        if (key_is_ambiguous(ranges.key, context))
            return Refuse{.why = Refusal::kNoRangesKey, .detail = kKeyIsAmbiguous};

        if (ranges.key.kind == config::Selector::Kind::kHeader)
            context.ranges_field = context.arena->copy(key);
        context.range = static_cast<std::uint32_t>(range_of(ranges.starts, key));
        context.choice = ranges.clusters[*context.range];
        return Continue{};
    }

    static std::string_view missing_key_detail(const config::Selector& key, Arena& arena) {
        switch (key.kind) {
            case config::Selector::Kind::kHeader:
                return arena.join(
                    {"The request is missing the header ", key.name, ", which this route requires."});
            case config::Selector::Kind::kQuery:
                return arena.join({"The request is missing the query parameter ", key.name,
                                   ", which this route requires."});
            default:
                return arena.join({"The request path is missing segment ", std::to_string(key.segment),
                                   ", which this route requires."});
        }
    }
};

}  // namespace

std::unique_ptr<const Filter> make_ranges() {
    return std::make_unique<Ranges>();
}

}  // namespace outrider::filters
