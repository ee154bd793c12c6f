#include "tests/sim/proxy/client.h"

#include <string>

namespace outrider::sim_proxy {

using namespace std::chrono_literals;

Client::Client(World& world, Ledger& ledger, double fault_rate)
    : world_(world),
      ledger_(ledger),
      fault_rate_(fault_rate),
      requests_left_(1 + world.dice().below(3)),
      pipelines_(world.dice().chance(0.25)) {}

void Client::connect(Network& network, Socket& listener) {
    socket_ = &network.dial(listener, *this);
    Dice& dice = world_.dice();
    if (dice.chance(fault_rate_ / 2))
        world_.after(dice.between(0ms, dice.one_of<Duration>({3ms, 30ms, 400ms})), [this] { leave(); });
    proceed();
}

void Client::leave() {
    enum Departure { kClose, kReset, kVanish };
    switch (world_.dice().one_of({kClose, kReset, kVanish})) {
        case kClose:
            socket_->peer_close();
            return;
        case kReset:
            socket_->peer_reset();
            return;
        case kVanish:
            socket_->peer_vanish();
            return;
    }
}

void Client::proceed() {
    if (sending_ || !socket_->peer_open()) return;
    if (requests_left_ == 0) {
        if (awaited_.empty()) socket_->peer_close();
    } else if (pipelines_ || awaited_.empty()) {
        --requests_left_;
        sending_ = true;
        world_.after(pipelines_ ? 0ms : world_.dice().between(0ms, 4ms), [this] { send_request(); });
    }
}

void Client::send_request() {
    if (!socket_->peer_open()) return;
    Dice& dice = world_.dice();
    const std::size_t request = awaited_.emplace_back(ledger_.new_request());
    const std::string& body = ledger_.operation_of(request).body;
    std::string text = ledger_.head_of(request);
    // A client need not wait for the 100 (RFC 9110, 10.1.1).
    if (!body.empty() && dice.chance(0.1)) text += "Expect: 100-continue\r\n";
    if (body.empty()) {
        text += "\r\n";
    } else if (ledger_.sends_chunks(request)) {
        text += "Transfer-Encoding: chunked\r\n\r\n" + chunked(body);
    } else {
        text += fmt::format("Content-Length: {}\r\n\r\n{}", body.size(), body);
    }
    const std::size_t late = dice.chance(0.3) ? dice.below(body.size() + 1) : 0;
    const Duration pause = late == 0 ? 0ms : dice.between(0ms, dice.chance(fault_rate_) ? 400ms : 3ms);
    socket_->peer_send(std::string_view(text).substr(0, text.size() - late));
    world_.after(pause, [this, rest = text.substr(text.size() - late)] {
        socket_->peer_send(rest);
        sending_ = false;
        proceed();
    });
}

void Client::on_bytes(std::string_view bytes) {
    reader_.feed(bytes);
    while (socket_->peer_open() && reader_.read_head()) {
        if (reader_.head().starts_with("http/1.1 1")) {
            reader_.next();
            continue;
        }
        if (awaited_.empty()) {
            world_.violate("a client got more responses than it had sent requests");
            return;
        }
        if (ledger_.operation_of(awaited_.front()).method != "HEAD" && !reader_.read_body()) return;
        ledger_.on_response(awaited_.front(), reader_);
        awaited_.pop_front();
        if (reader_.has("\nconnection: close")) socket_->peer_close();
        reader_.next();
        proceed();
    }
}

void Client::on_end(bool) {
    if (!awaited_.empty()) ledger_.on_no_response(awaited_.front());
    socket_->peer_close();
}

}  // namespace outrider::sim_proxy
