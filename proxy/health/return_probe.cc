#include "proxy/health/return_probe.h"

#include <string>
#include <utility>

#include "base/uv/tcp_stream.h"
#include "proxy/health/probe.h"

namespace outrider::proxy {

class ReturnProbe::Connection final : public uv::TcpStream, private Timer {
  public:
    Connection(uv::Loop& on, ReturnProbe& probe) : TcpStream(on), probe_(probe) {}

    void open(const uv::SocketAddress& address, Duration connect_timeout) {
        if (connect(address) != 0) return probe_.on_end(End::kEarly);
        loop().schedule(*this, connect_timeout);
    }
    void drop() {
        loop().cancel(*this);
        close();
    }

  private:
    static constexpr Duration kSilence = std::chrono::milliseconds(100);
    enum class Stage : std::uint8_t { kConnecting, kSilent, kFinSent };

    void on_connected() override {
        stage_ = Stage::kSilent;
        start_reading();
        loop().schedule(*this, kSilence);
    }
    void on_timeout(Instant) override {
        const uv::Loop::Event event(loop());
        if (stage_ == Stage::kFinSent) return probe_.on_end(End::kIgnored);
        // A busy loop may not have read an early close yet.
        if (stage_ == Stage::kConnecting || peer_gone(true)) return probe_.on_end(End::kEarly);
        stage_ = Stage::kFinSent;
        loop().schedule(*this, probe_.close_timeout_);
        shutdown_write();
    }
    // An HTTP/2 server sends its preface before any request.
    void on_read(std::string_view) override { probe_.on_end(End::kResponded); }
    void on_eof() override { probe_.on_end(stage_ == Stage::kFinSent ? End::kResponded : End::kEarly); }
    void on_error(int) override { probe_.on_end(stage_ == Stage::kFinSent ? End::kReset : End::kEarly); }
    void on_closed() override { delete this; }

    ReturnProbe& probe_;
    Stage stage_ = Stage::kConnecting;
};

ReturnProbe::~ReturnProbe() {
    if (connection_ != nullptr) connection_->drop();
}

void ReturnProbe::try_once(uv::Loop& loop, const config::ClusterSettings& cluster,
                           const EndpointAddress& endpoint) {
    if (connection_ != nullptr || check_.in_flight()) return;
    if (cluster.health && cluster.health->kind != config::HealthKind::kTcp && !check_passed_) {
        const bool decides = !checks_other_port(*cluster.health, endpoint);
        check_ = start_probe(loop, *cluster.health, endpoint, cluster.protocol,
                             [this, decides](ProbeResult result, const std::string&, const std::string&) {
                                 check_passed_ = result == ProbeResult::kPassed;
                                 responded_ |= check_passed_ && decides;
                             });
        return;
    }
    connection_ = new Connection(loop, *this);
    connection_->open(endpoint.address, cluster.connect_timeout);
}

// A listener that closes resets the connections in its queue, and refuses the next one. So two resets in a
// row come from a server that closes its connections in this way.
void ReturnProbe::on_end(End end) {
    std::exchange(connection_, nullptr)->drop();
    responded_ |= end == End::kResponded || (end == End::kReset && was_reset_);
    was_reset_ = end == End::kReset;
    if (end == End::kIgnored) close_timeout_ *= 2;
}

}  // namespace outrider::proxy
