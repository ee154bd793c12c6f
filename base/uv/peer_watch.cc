// Implements TcpStream::watch_peer(). A connection that ends before the first sample costs no system call.
#include <algorithm>
#include <array>
#include <cstddef>

#include <netinet/in.h>
#include <netinet/tcp.h>

#include "base/uv/peer_silence.h"
#include "base/uv/tcp_stream.h"

namespace outrider::uv {

namespace {
// This is the start of Linux's tcp_info. glibc's copy ends too early, and conflicts with <linux/tcp.h>.
struct TcpCounters {
    std::array<std::uint8_t, 2> states;
    std::uint8_t retransmits;
    std::uint8_t probes;
    std::array<std::uint8_t, 136> unused;
    std::uint32_t segments_in;
};
static_assert(offsetof(TcpCounters, probes) == offsetof(tcp_info, tcpi_probes));

bool is_on_this_machine(const SocketAddress& address) {
    if (address.is_unix()) return true;
    if (address.storage.ss_family == AF_INET6)
        return IN6_IS_ADDR_LOOPBACK(&reinterpret_cast<const sockaddr_in6*>(address.raw())->sin6_addr);
    const in_addr_t ip = ntohl(reinterpret_cast<const sockaddr_in*>(address.raw())->sin_addr.s_addr);
    return ip >> IN_CLASSA_NSHIFT == IN_LOOPBACKNET;
}
}  // namespace

// This timer samples the connection's TCP counters at each PeerSilence::kInterval.
class TcpStream::PeerWatch final : public Timer {
  public:
    explicit PeerWatch(TcpStream& stream) : stream_(stream) {}

  private:
    static constexpr int kKeepaliveIdleSeconds = 5;
    static constexpr int kKeepaliveIntervalSeconds = 3;
    // The count is high, so that PeerSilence detects a vanished peer before the kernel gives up on it.
    static constexpr int kKeepaliveProbes = 30;

    void on_timeout(Instant) override {
        TcpCounters counters{};
        socklen_t size = sizeof counters;
        if (stream_.closing() || ::getsockopt(stream_.fd(), IPPROTO_TCP, TCP_INFO, &counters, &size) != 0)
            return;

        // Ignore a vanished peer while the owner is not reading, because a complete response may be waiting
        // in the socket and must not be discarded.
        set_keepalive(stream_.reading());
        const bool vanished =
            silence_.record({.segments_received = counters.segments_in,
                             .unacknowledged_tries = std::max(counters.retransmits, counters.probes)});
        if (vanished && stream_.reading()) {
            fail();
            return;
        }
        stream_.loop().schedule(*this, PeerSilence::kInterval);
    }

    void set_keepalive(bool on) {
        if (on == keepalive_) return;
        keepalive_ = on;
        silence_ = {};
        set_option(SOL_SOCKET, SO_KEEPALIVE, int{on});
        set_option(IPPROTO_TCP, TCP_KEEPIDLE, kKeepaliveIdleSeconds);
        set_option(IPPROTO_TCP, TCP_KEEPINTVL, kKeepaliveIntervalSeconds);
        set_option(IPPROTO_TCP, TCP_KEEPCNT, kKeepaliveProbes);
    }

    void fail() {
        // This option makes close() discard the unsent bytes. Otherwise the kernel would still deliver the
        // failed request if the peer's machine came back.
        set_option(SOL_SOCKET, SO_LINGER, linger{.l_onoff = 1, .l_linger = 0});
        const Loop::Event event(stream_.loop());
        stream_.on_error(kPeerVanished);
    }

    template <typename Value>
    void set_option(int level, int name, Value value) {
        ::setsockopt(stream_.fd(), level, name, &value, sizeof value);
    }

    TcpStream& stream_;
    PeerSilence silence_;
    bool keepalive_ = false;
};

void TcpStream::watch_peer(const SocketAddress& peer) {
    if (is_on_this_machine(peer)) return;
    peer_watch_ = std::make_unique<PeerWatch>(*this);
    loop_.schedule(*peer_watch_, PeerSilence::kInterval);
}

}  // namespace outrider::uv
