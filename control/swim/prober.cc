// Chooses the member that checks endpoints for its service, and passes its verdicts on.
//
// Verdicts go straight to the members of the service. They are repeated at each interval, and would crowd out all other news.
#include <utility>

#include "control/swim/swim.h"
#include "control/swim/wire.h"

namespace outrider::swim {
namespace {

constexpr std::size_t kVerdictsEach = (kDatagramBytesMax - kEnvelopeBytesMax) / 8;  // in one datagram
constexpr Duration kVerdictsPause = std::chrono::milliseconds(100);
// The prober sends at most a thousand datagrams a second.
constexpr Duration kVerdictsPauseEach = std::chrono::milliseconds(1);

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

void Swim::tell_verdict(std::uint64_t subject, bool healthy) {
    if (prober() == self_.id) verdicts_[subject] = healthy;
}

void Swim::send_verdicts() {
    ++clock_;
    verdicts_at_ = now_ + kVerdictsPause;
    while (!verdicts_.empty()) {
        Message message{.kind = Message::Kind::kVerdicts};
        while (!verdicts_.empty() && message.verdicts.size() < kVerdictsEach)
            message.verdicts.insert(verdicts_.extract(verdicts_.begin()));
        living_.for_each([&](const Member& member) {
            if (member.service != self_.service || member.id == self_.id) return;
            send({member.id, member.address}, message);
            verdicts_at_ += kVerdictsPauseEach;
        });
    }
}

void Swim::on_verdicts(const Message& message) {
    // Two probers that relied on each other would both stop checking.
    if (message.clock < verdicts_clock_ || prober() == self_.id) return;
    verdicts_clock_ = message.clock;
    for (const auto& [subject, healthy] : message.verdicts)
        effects_.verdicts[subject] = healthy;
}

}  // namespace outrider::swim
