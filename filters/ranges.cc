// Chooses the cluster by the request's key, and refuses a request without a key. This filter precedes all
// filters that let requests share work, since requests for different clusters must share nothing.
#include <string>

#include "filters/filter.h"
#include "filters/routing/key_ranges.h"
#include "filters/selector.h"

namespace outrider::filters {
namespace {

class Ranges final : public Filter {
    bool applies_to(const config::RouteSettings& route) const override { return route.ranges.has_value(); }
    FilterStatus on_request(Context& c) const override {
        if (!c.route->ranges) return Continue{};
        const config::RangesSettings& ranges = *c.route->ranges;
        const std::string_view key = select_key(ranges.key, c);
        if (key.empty())
            return Refuse{Refusal::kNoRangesKey, {}, {}, missing_key_detail(ranges.key, *c.arena)};
        if (key_is_ambiguous(ranges.key, c)) return Refuse{Refusal::kNoRangesKey, {}, {}, kKeyIsAmbiguous};
        if (ranges.key.kind == config::Selector::Kind::kHeader) c.ranges_field = c.arena->copy(key);
        c.range = static_cast<std::uint32_t>(policy::range_of(ranges.starts, key));
        c.choice = ranges.clusters[*c.range];
        return Continue{};
    }

    static std::string_view missing_key_detail(const config::Selector& key, Arena& arena) {
        switch (key.kind) {
            case config::Selector::Kind::kHeader:
                return arena.join(
                    {"The request lacks the header field ", key.name, ", which this route requires."});
            case config::Selector::Kind::kQuery:
                return arena.join(
                    {"The request lacks the query parameter ", key.name, ", which this route requires."});
            default:
                return arena.join({"The request's path lacks segment ", std::to_string(key.segment),
                                   ", which this route requires."});
        }
    }
};

}  // namespace

std::unique_ptr<const Filter> make_ranges() {
    return std::make_unique<Ranges>();
}

}  // namespace outrider::filters
