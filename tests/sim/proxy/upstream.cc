#include "tests/sim/proxy/upstream.h"

#include <string>
#include <utility>

namespace outrider::sim_proxy {

using namespace std::chrono_literals;

void Upstream::on_bytes(std::string_view bytes) {
    reader_.feed(bytes);
    serve();
}

void Upstream::on_end(bool) {
    sidecar_ended_ = true;
    serve();
}

Upstream::Fault Upstream::draw_fault() {
    if (!world_.dice().chance(fault_rate_)) return Fault::kNone;
    return static_cast<Fault>(1 + world_.dice().below(static_cast<std::uint64_t>(Fault::kCloseWhenIdle)));
}

void Upstream::serve() {
    if (busy_) return;
    if (!request_ && reader_.read_head()) {
        if (reader_.has("options * ")) {  // a probe for the service
            busy_ = true;
            socket_.peer_send("HTTP/1.1 204 No Content\r\nOutrider-Service: confirmed\r\n\r\n");
            socket_.peer_close();
            return;
        }
        request_ = ledger_.on_arrival(reader_);
        fault_ = draw_fault();
        // A 102 is the go-ahead. As a fault, the server sometimes omits it.
        if (reader_.has("\noutrider-go-ahead:") && !world_.dice().chance(fault_rate_))
            socket_.peer_send("HTTP/1.1 102 Processing\r\n\r\n");
        if (reader_.has("\nexpect: 100-continue") && world_.dice().chance(0.7))
            socket_.peer_send("HTTP/1.1 100 Continue\r\n\r\n");
    }
    const bool early = fault_ == Fault::kEarlyResponse || fault_ == Fault::kEarlyEnd;
    const bool needs_body = !early && fault_ != Fault::kEndBeforeExecuting;
    if (!request_ || (needs_body && !reader_.read_body())) {
        if (sidecar_ended_) socket_.peer_close();
        return;
    }
    busy_ = true;
    if (needs_body) ledger_.check_body(*request_, reader_.body());
    if (fault_ != Fault::kEndBeforeExecuting && fault_ != Fault::kUnavailable)
        ledger_.on_execution(*request_);
    Duration longest = fault_ == Fault::kSlow ? 600ms : 3ms;
    if (ledger_.may_be_late(*request_)) longest = world_.dice().one_of<Duration>({3ms, 1s, 6s, 55s});
    world_.after(world_.dice().between(0ms, longest), [this] { respond(); });
}

void Upstream::respond() {
    switch (fault_) {
        case Fault::kEndBeforeExecuting:
        case Fault::kEarlyEnd:
        case Fault::kEndAfterExecuting:
            end_abruptly();
            return;
        case Fault::kStall:
            return;
        case Fault::kGarbage:
            socket_.peer_send("this is not HTTP\r\n\r\n");
            return;
        case Fault::kUnavailable:
            send_response(503);
            return;
        case Fault::kServerError:
            // A 421 from the service would release a key, because route.idempotency.not_executed lists it, so
            // requests with a key get a 400.
            if (reader_.has("\noutrider-service:") && world_.dice().chance(0.5)) {
                send_response(reader_.has("\nidempotency-key:") ? 400 : 421);
                return;
            }
            send_response(world_.dice().one_of({500, 502, 503, 504}));
            return;
        default:
            send_response(200);
            return;
    }
}

void Upstream::send_response(int status) {
    Dice& dice = world_.dice();
    const std::size_t number = ledger_.new_response(*request_, status);
    const std::string_view body = ledger_.response(number).body;
    const bool closes = fault_ == Fault::kEarlyResponse || dice.chance(fault_rate_ / 4);
    const bool until_close = closes && dice.chance(0.3);
    const bool in_chunks = !until_close && dice.chance(0.3);
    std::string text = fmt::format("HTTP/1.1 {} Status\r\nX-Response: {}\r\n", status, number);
    if (fault_ == Fault::kUnavailable) text += "Retry-After: 0\r\n";
    if (fault_ == Fault::kUnavailable && dice.chance(0.5))
        text += "Proxy-Status: next; error=connection_refused\r\n";
    // Imitates another proxy, which forwards the service's header and adds Via.
    if (status / 100 == 4) text += "Outrider-Service: refused\r\nVia: 1.1 older\r\n";
    if (closes) text += "Connection: close\r\n";
    if (in_chunks) text += "Transfer-Encoding: chunked\r\n";
    if (!in_chunks && !until_close) text += fmt::format("Content-Length: {}\r\n", body.size());
    text += "\r\n";
    if (!reader_.head().starts_with("head ")) text += in_chunks ? chunked(body) : std::string(body);

    if (fault_ == Fault::kCutResponse) {
        socket_.peer_send(std::string_view(text).substr(0, dice.below(text.size())));
        // A FIN would complete a close-delimited body, so reset the connection instead.
        if (until_close) {
            socket_.peer_reset();
            return;
        }
        if (dice.chance(0.8)) end_abruptly();
        return;
    }
    socket_.peer_send(text);
    if (closes) {
        socket_.peer_close();
    } else {
        await_next_request();
    }
}

void Upstream::await_next_request() {
    if (fault_ == Fault::kCloseWhenIdle) {
        world_.after(world_.dice().between(0ms, 3ms), [this] {
            if (!request_) end_abruptly();
        });
    }
    reader_.next();
    request_.reset();
    busy_ = false;
    serve();
}

void Upstream::end_abruptly() {
    busy_ = true;
    if (world_.dice().chance(0.5)) {
        socket_.peer_close();
    } else {
        socket_.peer_reset();
    }
}

void OtherService::on_bytes(std::string_view bytes) {
    reader_.feed(bytes);
    while (refused_ || reader_.read_head()) {
        if (!refused_) {
            refused_ = true;
            socket_.peer_send(
                "HTTP/1.1 421 Misdirected\r\nOutrider-Service: refused\r\nContent-Length: 0\r\n\r\n");
        }
        if (!reader_.read_body()) return;
        reader_.next();
        refused_ = false;
    }
}

}  // namespace outrider::sim_proxy
