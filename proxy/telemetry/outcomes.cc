#include "proxy/telemetry/outcomes.h"

#include <numeric>

namespace outrider::proxy {

std::uint64_t OutcomeCounts::requests() const {
    return std::accumulate(by_outcome.begin(), by_outcome.end(), std::uint64_t{0});
}

OutcomeCounts& OutcomeCounts::operator+=(const OutcomeCounts& other) {
    for (std::size_t i = 0; i < by_outcome.size(); ++i)
        by_outcome[i] += other.by_outcome[i];
    for (const auto& [ending, count] : other.endings)
        endings[ending] += count;
    return *this;
}

OutcomeCounts OutcomeCounts::operator-(const OutcomeCounts& earlier) const {
    OutcomeCounts out;
    for (std::size_t i = 0; i < by_outcome.size(); ++i)
        out.by_outcome[i] = by_outcome[i] - earlier.by_outcome[i];
    for (const auto& [ending, count] : endings) {
        const auto had = earlier.endings.find(ending);
        const std::uint64_t grown = count - (had == earlier.endings.end() ? 0 : had->second);
        if (grown != 0) out.endings[ending] = grown;
    }
    return out;
}

RequestOutcome RouteOutcomes::add(unsigned worker, const Ending& ending) {
    const RequestOutcome outcome = outcome_of(ending);
    Cell& cell = cells_[worker];
    Counter& counter = cell.by_outcome[static_cast<std::size_t>(outcome)];
    if (outcome < RequestOutcome::kRejection) [[likely]] {
        counter.add();
        return outcome;
    }
    const std::lock_guard lock(cell.mutex);
    counter.add();
    if (cell.endings.size() < kEndingsMax || cell.endings.contains(ending)) ++cell.endings[ending];
    return outcome;
}

OutcomeCounts RouteOutcomes::read() const {
    OutcomeCounts out;
    for (const Cell& cell : cells_) {
        const std::lock_guard lock(cell.mutex);
        for (std::size_t i = 0; i < out.by_outcome.size(); ++i)
            out.by_outcome[i] += cell.by_outcome[i].value();
        for (const auto& [ending, count] : cell.endings)
            out.endings[ending] += count;
    }
    return out;
}

std::shared_ptr<RouteOutcomes> OutcomeTable::at(const Key& key, unsigned workers) {
    std::shared_ptr<RouteOutcomes>& route = routes_[key];
    if (!route) route = std::make_shared<RouteOutcomes>(workers);
    return route;
}

void OutcomeTable::trim() {
    if (routes_.size() >= kRoutesMax)
        std::erase_if(routes_, [](const auto& route) { return route.second.use_count() == 1; });
}

}  // namespace outrider::proxy
