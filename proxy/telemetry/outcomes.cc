#include "proxy/telemetry/outcomes.h"

#include <algorithm>
#include <numeric>

namespace outrider::proxy {

std::uint64_t OutcomeCounts::requests() const {
    return std::accumulate(by_outcome.begin(), by_outcome.end(), std::uint64_t{0});
}

std::uint64_t OutcomeCounts::abandoned() const {
    std::uint64_t sum = 0;
    for (const auto& [ending, count] : endings) {
        if (ending.client == Ending::Client::kGaveUp && outcome_of(ending) != RequestOutcome::kFailure)
            sum += count;
    }
    return sum;
}

std::uint32_t OutcomeCounts::quantile_us(double share) const {
    const double wanted = share * std::accumulate(durations.begin(), durations.end(), 0.0);
    double below = 0;
    for (std::size_t i = 0; i < durations.size(); ++i) {
        const auto here = static_cast<double>(durations[i]);
        if (here > 0 && below + here >= wanted) {
            const double from = i == 0 ? 0 : static_cast<double>(Histogram::kBounds[i - 1].limit);
            double to = std::max(from, static_cast<double>(longest.count()));
            if (i < Histogram::kBounds.size())
                to = std::min(to, static_cast<double>(Histogram::kBounds[i].limit));
            const double micros = (from + (to - from) * (wanted - below) / here) / 1000;
            return static_cast<std::uint32_t>(std::min<double>(micros, UINT32_MAX));
        }
        below += here;
    }
    return 0;
}

OutcomeCounts& OutcomeCounts::operator+=(const OutcomeCounts& other) {
    for (std::size_t i = 0; i < by_outcome.size(); ++i)
        by_outcome[i] += other.by_outcome[i];
    for (std::size_t i = 0; i < durations.size(); ++i)
        durations[i] += other.durations[i];
    for (const auto& [ending, count] : other.endings)
        endings[ending] += count;
    longest = std::max(longest, other.longest);
    return *this;
}

OutcomeCounts OutcomeCounts::operator-(const OutcomeCounts& earlier) const {
    OutcomeCounts out{.longest = longest};
    for (std::size_t i = 0; i < by_outcome.size(); ++i)
        out.by_outcome[i] = growth(earlier.by_outcome[i], by_outcome[i]);
    for (std::size_t i = 0; i < durations.size(); ++i)
        out.durations[i] = growth(earlier.durations[i], durations[i]);
    for (const auto& [ending, count] : endings) {
        const auto had = earlier.endings.find(ending);
        const std::uint64_t grown = growth(had == earlier.endings.end() ? 0 : had->second, count);
        if (grown != 0) out.endings[ending] = grown;
    }
    return out;
}

RequestOutcome RouteOutcomes::add(unsigned worker, const Ending& ending, Duration took) {
    const RequestOutcome outcome = outcome_of(ending);
    Cell& cell = cells_[worker];
    const auto nanoseconds = static_cast<std::uint64_t>(std::max(took, Duration(0)).count());
    cell.durations[Histogram::bucket_of(nanoseconds)].add();
    if (took > cell.longest.load(std::memory_order_relaxed))
        cell.longest.store(took, std::memory_order_relaxed);

    Counter& counter = cell.by_outcome[static_cast<std::size_t>(outcome)];
    if (outcome < RequestOutcome::kRejection) [[likely]] {
        counter.add();
        return outcome;
    }

    if (suggests_outage(ending)) successes_at_outage_.store(successes());
    const std::lock_guard lock(cell.mutex);
    counter.add();
    // `endings` holds a limited number of kinds, and is never emptied. Outrider's own errors may use extra
    // entries beyond the normal limit, so that they are still counted if a service has filled the map with
    // many different statuses.
    const std::size_t kinds_max = ending.error ? 2 * kEndingsMax : kEndingsMax;
    if (cell.endings.size() < kinds_max || cell.endings.contains(ending)) ++cell.endings[ending];
    return outcome;
}

std::uint64_t RouteOutcomes::successes() const {
    std::uint64_t sum = 0;
    for (const Cell& cell : cells_) {
        for (const RequestOutcome outcome : {RequestOutcome::kSuccess, RequestOutcome::kRedirect})
            sum += cell.by_outcome[static_cast<std::size_t>(outcome)].value();
    }
    return sum;
}

void RouteOutcomes::remember(unsigned worker, FailedRequest failed) {
    Cell& cell = cells_[worker];
    const std::lock_guard lock(cell.mutex);
    if (cell.newest.size() < kNewestMax) {
        cell.newest.push_back(std::move(failed));
        return;
    }
    cell.newest[cell.oldest] = std::move(failed);
    cell.oldest = (cell.oldest + 1) % kNewestMax;
}

std::vector<FailedRequest> RouteOutcomes::newest_failures() const {
    std::vector<FailedRequest> out;
    for (const Cell& cell : cells_) {
        const std::lock_guard lock(cell.mutex);
        out.insert(out.end(), cell.newest.begin(), cell.newest.end());
    }
    std::sort(out.begin(), out.end(), [](const FailedRequest& a, const FailedRequest& b) {
        return a.time.unix_micros > b.time.unix_micros;
    });
    if (out.size() > kNewestMax) out.resize(kNewestMax);
    return out;
}

void RouteOutcomes::end_interval() {
    longest_ = {};
    for (Cell& cell : cells_)
        longest_ = std::max(longest_, cell.longest.exchange({}, std::memory_order_relaxed));
}

OutcomeCounts RouteOutcomes::read() const {
    OutcomeCounts out{.longest = longest_};
    for (const Cell& cell : cells_) {
        const std::lock_guard lock(cell.mutex);
        for (std::size_t i = 0; i < out.by_outcome.size(); ++i)
            out.by_outcome[i] += cell.by_outcome[i].value();
        for (std::size_t i = 0; i < out.durations.size(); ++i)
            out.durations[i] += cell.durations[i].value();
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
