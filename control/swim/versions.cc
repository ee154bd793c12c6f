// Lets the members of one service tell each other which config version they serve (VersionStatus). The status
// is not part of a member's gossiped record, because each rollout would then change the record of every
// member of the service, and flood the cluster with news.
//
// Commits spread by push and pull with random members (Demers et al., "Epidemic Algorithms", 1987). Each
// member that is registered in the control plane also watches its successors in the ring, up to the next
// registered member. So every unregistered member has one watcher, which can report that member to the
// control plane.
#include <algorithm>
#include <utility>

#include "control/swim/swim.h"

namespace outrider::swim {
namespace {

constexpr Duration kVersionTick = std::chrono::milliseconds(200);
// While nothing changes, this many ticks pass between two requests.
constexpr std::uint64_t kIdleTicks = 5;
// For kEagerTicks after a change, each tick sends requests to kEagerFanOut random members.
constexpr int kEagerTicks = 10;
constexpr int kEagerFanOut = 3;
constexpr std::size_t kWatchDatagramsMax = 100;  // in one tick
constexpr std::size_t kWatchCallsMax = 4;        // in one tick

// A watched member is asked over TCP after kMissesForTcp unanswered requests. After kMissesForSilence
// unanswered requests, it counts as not registered.
constexpr int kMissesForTcp = 2;
constexpr int kMissesForSilence = 4;

}  // namespace

void Swim::announce(VersionStatus status, bool spreads) {
    if (status.serves != version_.serves || status.commit != version_.commit || spreads != spreads_commits_)
        eager_ticks_ = kEagerTicks;
    if (versions_at_ == Instant::max()) versions_at_ = now_;
    version_ = std::move(status);
    spreads_commits_ = spreads;
}

void Swim::on_version(Id from, const VersionStatus& status) {
    const Member* const member = living_.find(from);
    if (member == nullptr || member->service != self_.service) return;
    if (const auto it = watched_.find(from); it != watched_.end())
        it->second = {
            .serves = status.serves, .registered = status.registered, .misses = 0, .due = it->second.due};
    if (!status.commit.empty()) effects_.offers.push_back({member->address, status.commit});
}

void Swim::request_version(const Member& member, bool by_tcp) {
    if (by_tcp) {
        effects_.version_calls.push_back({member.id, member.address});
        return;
    }
    send({member.id, member.address}, {.kind = Message::Kind::kVersion, .number = 1, .version = version_});
}

void Swim::exchange_versions() {
    versions_at_ = now_ + kVersionTick;
    ++version_ticks_;
    if (successors_digest_ != living_.digest()) {
        successors_digest_ = living_.digest();
        successors_.clear();
        std::uint32_t index = 0;
        living_.for_each([&](const Member& member) {
            if (member.service == self_.service && member.id != self_.id) successors_.push_back(index);
            ++index;
        });
        const auto first = std::ranges::upper_bound(successors_, living_.index_of(self_.id));
        std::rotate(successors_.begin(), first, successors_.end());
    }
    watch_successors();
    if (successors_.empty()) return;

    const int idle_count = version_ticks_ % kIdleTicks == 0 ? 1 : 0;
    const int count = eager_ticks_ > 0 ? kEagerFanOut : idle_count;
    for (int i = 0; spreads_commits_ && i < count; ++i)
        request_version(living_.at(successors_[random_.below(successors_.size())]), udp_blocked_);
    if (eager_ticks_ > 0) --eager_ticks_;
}

void Swim::watch_successors() {
    std::map<Id, Watched> before = std::exchange(watched_, {});
    // Let the list of watched members roughly double with each tick, instead of asking all successors at
    // once. The list ends at the first registered member, which is usually the very next one.
    const std::size_t size_max = version_.registered ? 2 * before.size() + 1 : 0;
    const std::uint64_t interval = kIdleTicks + before.size() / kWatchDatagramsMax;
    std::size_t sent = 0;
    for (std::size_t i = 0; i < std::min(size_max, successors_.size()); ++i) {
        const Member& member = living_.at(successors_[i]);
        Watched& watched = watched_[member.id];
        watched = before[member.id];

        // Right after a change, a member that still serves another version is asked at every tick.
        const bool lags = eager_ticks_ > 0 && watched.misses == 0 && watched.serves != version_.serves;
        if ((lags || version_ticks_ >= watched.due) && sent < kWatchDatagramsMax) {
            ++sent;
            const bool by_tcp =
                watched.misses >= kMissesForTcp && effects_.version_calls.size() < kWatchCallsMax;
            request_version(member, by_tcp);
            watched.misses = std::min(watched.misses + 1, kMissesForSilence);
            watched.due = version_ticks_ + interval;
        }
        if (watched.misses == kMissesForSilence) watched.registered = false;
        if (watched.registered == true) return;
    }
}

std::map<std::string, std::uint64_t> Swim::unregistered() const {
    std::map<std::string, std::uint64_t> out;
    for (const auto& [id, watched] : watched_) {
        const Member* const member = living_.find(id);
        if (member != nullptr && watched.registered == false) out[member->name] = watched.serves;
    }
    return out;
}

}  // namespace outrider::swim
