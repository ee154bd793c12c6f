// Implements Swim's prober: the one member of a service that health-checks endpoints, and sends the results
// to the others.
//
// The prober sends its results directly to each member of the service, instead of gossiping them. Results are
// resent after every health check, so as gossip they would crowd out all other news.
#include <utility>

#include "control/swim/swim.h"
#include "control/swim/wire.h"

namespace outrider::swim {
namespace {

constexpr std::size_t kResultsPerDatagram = (kDatagramBytesMax - kEnvelopeBytesMax) / sizeof(std::uint64_t);
constexpr Duration kResultsInterval = std::chrono::milliseconds(100);

// The prober sends at most a thousand datagrams a second.
constexpr Duration kResultsDelayPerDatagram = std::chrono::milliseconds(1);

}  // namespace

Id Swim::prober() const {
    if (prober_) return *prober_;
    auto first = std::pair(self_.joined, self_.id);
    living_.for_each([&](const Member& member) {
        if (member.service == self_.service && member.joined != 0)
            first = std::min(first, std::pair(member.joined, member.id));
    });
    return prober_.emplace(first.second);
}

void Swim::publish_health(std::uint64_t subject, bool healthy) {
    if (prober() == self_.id) health_results_[subject] = healthy;
}

void Swim::send_health_results() {
    ++clock_;
    health_results_at_ = now_ + kResultsInterval;
    while (!health_results_.empty()) {
        Message message{.kind = Message::Kind::kHealthResults};
        while (!health_results_.empty() && message.health_results.size() < kResultsPerDatagram)
            message.health_results.insert(health_results_.extract(health_results_.begin()));
        living_.for_each([&](const Member& member) {
            if (member.service != self_.service || member.id == self_.id) return;
            send({member.id, member.address}, message);
            health_results_at_ += kResultsDelayPerDatagram;
        });
    }
}

void Swim::on_health_results(const Message& message) {
    // Ignore results that are older than the last ones received. Also ignore all results while this
    // member considers itself the prober. Otherwise two probers could each rely on the other's results,
    // and both stop checking.
    if (message.clock < health_results_clock_ || prober() == self_.id) return;
    health_results_clock_ = message.clock;
    for (const auto& [subject, healthy] : message.health_results)
        effects_.health_results[subject] = healthy;
}

}  // namespace outrider::swim
