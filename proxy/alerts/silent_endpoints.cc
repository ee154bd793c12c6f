#include "proxy/alerts/silent_endpoints.h"

#include <algorithm>
#include <cerrno>

#include <fmt/format.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/uv/localhost.h"
#include "proxy/alerts/alerts.h"
#include "proxy/health/cluster_health.h"

namespace outrider::proxy {
namespace {
namespace silence {
using namespace std::chrono_literals;

constexpr std::size_t kProbesMax = 32;
constexpr Duration kPollInterval = 250ms;
constexpr Duration kReactionTime = 3s;
// A long poll waits all the time, so only a newer request causes another probe within this time.
constexpr Duration kResultLasts = 30s;
// If the accept queue is full, the kernel resends SYN ever more rarely, which would delay the alert's end.
constexpr Duration kConnectTime = 5s;

}  // namespace silence
}  // namespace

void SilentEndpoints::Probe::advance(Instant now) {
    if (ended_ || (endpoint_.health->head_at() < began_ && !gets_reaction(now))) return;
    ended_ = now;
    close();
}

bool SilentEndpoints::Probe::gets_reaction(Instant now) {
    // A host that was reset has forgotten the connection, and would never react to it.
    if (sent_fin_ && now - opened_ >= silence::kResultLasts) sent_fin_ = false;
    if (!sent_fin_ && now - opened_ >= silence::kConnectTime) close();
    const std::vector<uv::SocketAddress> addresses = uv::addresses_to_try(endpoint_.address);
    int error = 0;
    if (fd_ < 0) {
        const uv::SocketAddress& to = addresses[refusals_ % addresses.size()];
        fd_ = ::socket(to.raw()->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
        // This process's own shortage must not be blamed on the endpoint.
        if (fd_ < 0) return true;
        opened_ = now;
        if (::connect(fd_, to.raw(), to.size()) != 0 && errno != EINPROGRESS) error = errno;
    }

    pollfd entry{.fd = fd_, .events = POLLIN | POLLOUT, .revents = 0};
    if (error == 0 && ::poll(&entry, 1, 0) != 1) return false;
    if (sent_fin_) return entry.revents != POLLOUT;
    if (error == 0 && (entry.revents & POLLERR) == 0) {
        sent_fin_ = true;
        ::shutdown(fd_, SHUT_WR);
        return false;
    }

    close();
    // EAGAIN means that the accept queue of a Unix socket is full.
    if (error != EAGAIN) ++refusals_;
    return refusals_ >= addresses.size();
}

void SilentEndpoints::Probe::close() {
    if (fd_ >= 0) ::close(std::exchange(fd_, -1));
}

void SilentEndpoints::update(const LongWaits& waits, const HealthChecker& health) {
    const Instant now = loop_.now();
    const auto find = [&](const LongWaits::key_type& key) -> const EndpointAddress* {
        const EndpointSet members = health.members(key.first);
        if (!members) return nullptr;
        const auto found = std::ranges::find(*members, key.second, &EndpointAddress::id);
        return found != members->end() ? &*found : nullptr;
    };

    std::erase_if(probes_, [&](const auto& probe) {
        if (find(probe.first) == nullptr) return true;
        const std::optional<Instant> ended = probe.second.ended();
        const auto wait = waits.find(probe.first);
        return ended && (wait == waits.end() || wait->second.newest >= probe.second.began() ||
                         now - *ended >= silence::kResultLasts);
    });
    for (const auto& [key, wait] : waits) {
        const EndpointAddress* const endpoint = find(key);
        // Do not probe third-party servers, which may be slow by design.
        if (endpoint == nullptr || !endpoint->public_authority.empty()) continue;
        if (endpoint->health->head_at() <= now - kOverdueMin && probes_.size() < silence::kProbesMax)
            probes_.try_emplace(key, *endpoint, now);
    }
    cluster_sizes_.clear();
    for (const auto& [key, probe] : probes_)
        cluster_sizes_[key.first] = health.members(key.first)->size();
    poll();
}

void SilentEndpoints::poll() {
    bool is_running = false;
    for (auto& [key, probe] : probes_) {
        probe.advance(loop_.now());
        is_running = is_running || !probe.ended();
    }
    if (is_running) loop_.schedule(poll_timer_, silence::kPollInterval);
}

std::vector<Alert> SilentEndpoints::alerts() {
    poll();
    std::map<std::string, std::vector<std::string>> by_cluster;
    for (const auto& [key, probe] : probes_) {
        if (!probe.ended() && loop_.now() - probe.began() >= silence::kReactionTime)
            by_cluster[key.first].push_back(key.second + " has responded neither to requests nor to a probe");
    }

    std::vector<Alert> out;
    for (auto& [cluster, lines] : by_cluster) {
        const std::size_t size = cluster_sizes_[cluster];
        const std::string who = lines.size() == size ? "the service is"
                                                     : fmt::format("{} of {} endpoints {}", lines.size(),
                                                                   size, lines.size() == 1 ? "is" : "are");
        out.push_back({.id = {"endpoint_not_responding", cluster},
                       .what = "Cluster " + cluster + ": " + who + " not responding",
                       .action =
                           "Check whether its process is stopped or deadlocked, or all its workers are busy. "
                           "/requests shows the requests that are waiting.",
                       .details = first_lines(std::move(lines))});
    }
    return out;
}

}  // namespace outrider::proxy
