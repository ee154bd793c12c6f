#include "base/http1/pipelined_connection.h"

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace outrider::http {

PipelinedConnection::PipelinedConnection(uv::Loop& loop, const ParserLimits& limits, ParserScratch& scratch)
    : TcpStream(loop), parser_(Http1Parser::Side::kResponse, limits, scratch) {}

void PipelinedConnection::open(const uv::SocketAddress& to, const Timeouts& timeouts,
                               const tls::Options& tls) {
    timeouts_ = timeouts;
    open_error_ = connect(to);
    if (open_error_ != 0) {
        // Report the error from a timer, so that open() never calls back before it returns.
        loop().schedule(connect_timer_, Duration(0));
        return;
    }

    secure(tls);
    watch_peer(to);
    loop().schedule(connect_timer_, timeouts_.connect);
}

void PipelinedConnection::on_connected() {
    connected_ = true;
    loop().cancel(connect_timer_);
    if (unread() != 0) {  // checked once per connection
        end_message_ = "the upstream sent unsolicited data";
        finish(EndReason::kUnexpectedData);
        deliver_failures();
        return;
    }

    start_reading();
    restart_read_or_idle_timer();
    loop().add_turn_end(*this);
    on_opened();
}

// ---- requests ---------------------------------------------------------------------------------------------

ClientStream& PipelinedConnection::push(Id id, ClientHandler& handler, bool head) {
    require(!gone_, "a pipelined request needs a connection that has not ended");
    if (queue_.empty() && !delivering_end_) parser_.reset(head);
    loop().add_turn_end(*this);
    return queue_.emplace_back(*this, id, handler, head);
}

char* PipelinedConnection::PipelinedRequest::reserve(std::size_t size) {
    std::string& out = connection.outgoing_;
    connection.reserved_at_ = out.size();
    out.resize(out.size() + size);
    return out.data() + connection.reserved_at_;
}

void PipelinedConnection::PipelinedRequest::commit(std::size_t size) {
    connection.outgoing_.resize(connection.reserved_at_ + size);
}

void PipelinedConnection::request_written() {
    require(queue_.size() > begun_count_, "request_written() must follow push()");
    queue_.back().end = written_ + outgoing_.size();
}

// Writes the requests that have been collected.
void PipelinedConnection::on_turn_end() {
    if (gone_ || !connected_ || outgoing_.empty() || begun_count_ == queue_.size()) return;
    const std::size_t second = std::min(begun_count_ + 1, queue_.size() - 1);
    const std::size_t allowed = sendable(queue_[second].end - written_);
    const std::size_t count = begun_count_ + std::min(allowed, queue_.size() - begun_count_);
    if (count == begun_count_) return;
    const std::size_t size = count < queue_.size() ? queue_[count - 1].end - written_ : outgoing_.size();
    const bool was_idle = begun_count_ == 0;
    if (was_idle) restart_read_timer();

    write_stable(std::string_view(outgoing_).substr(0, size));
    loop().flush();
    if (gone_) return;
    written_ += size;
    outgoing_.erase(0, size);
    if (outgoing_.empty() && outgoing_.capacity() > kIdleBufferMax) std::string().swap(outgoing_);
    for (; begun_count_ < count; ++begun_count_) {
        on_request_sending(queue_[begun_count_].id);
        if (queue_[begun_count_].handler == nullptr) on_request_abandoned(queue_[begun_count_].id);
    }
    if (was_idle) restart_stall_timer();
    report_sent_requests();
}

// Calls on_request_sent() once for each request, when the kernel has taken that request's last byte.
void PipelinedConnection::report_sent_requests() {
    // kept() is the output that the kernel has not taken yet. With TLS, that output is ciphertext, which is
    // longer than the plain text. A request is then reported as sent a little late.
    const std::uint64_t handed_over = written_ - (blocked() ? std::min<std::uint64_t>(kept(), written_) : 0);
    for (; sent_count_ < begun_count_ && queue_[sent_count_].end <= handed_over; ++sent_count_)
        on_request_sent(queue_[sent_count_].id);
}

void PipelinedConnection::on_drained() {
    report_sent_requests();
}

void PipelinedConnection::cancel_request(Id id) {
    for (PendingFailure& pending : pending_failures_) {
        if (pending.id == id) pending.handler = nullptr;
    }

    if (gone_) return;

    // A request that was never written will not get a response. If it stayed in the queue, it would receive
    // the response to the next request.
    if (queue_.size() > begun_count_ && queue_.back().id == id && queue_.back().end == 0) {
        queue_.pop_back();
        on_request_abandoned(id);
        return;
    }

    for (std::size_t i = 0; i < queue_.size(); ++i) {
        if (queue_[i].id != id) continue;
        queue_[i].handler = nullptr;
        // For a request that has not been sent yet, on_request_abandoned() is called later, when
        // on_turn_end() sends the request.
        if (i < begun_count_) on_request_abandoned(id);
        // A paused response must be read to its end, so that it can be discarded.
        if (i == 0) read_enable(id);
        return;
    }
}

bool PipelinedConnection::has_waiting_requests() const {
    return std::any_of(queue_.begin(), queue_.end(),
                       [](const PipelinedRequest& r) { return r.handler != nullptr; });
}

void PipelinedConnection::read_disable(Id id) {
    if (!responding_ || queue_.front().id != id || read_disabled_) return;
    read_disabled_ = true;
    held_bytes_ = 0;
}

void PipelinedConnection::read_enable(Id id) {
    if (!read_disabled_ || queue_.front().id != id) return;
    read_disabled_ = false;
    if (!read_stalled_) return;
    read_stalled_ = false;
    start_reading();
    restart_read_or_idle_timer();
}

// ---- responses --------------------------------------------------------------------------------------------

// The read timeout runs while a sent request is outstanding and we are reading.
void PipelinedConnection::restart_read_or_idle_timer() {
    if (gone_ || read_stalled_ || write_failed_) return;
    if (begun_count_ > 0) {
        restart_read_timer();
        return;
    }
    loop().cancel(read_timer_);
    if (timeouts_.idle == Duration(0)) {
        loop().cancel(idle_timer_);
    } else {
        loop().schedule(idle_timer_, std::min(timeouts_.idle, announced_.idle_max()));
    }
}

void PipelinedConnection::restart_read_timer() {
    loop().cancel(idle_timer_);
    if (timeouts_.read == Duration(0)) {
        loop().cancel(read_timer_);
    } else {
        loop().schedule(read_timer_, timeouts_.read);
    }
}

void PipelinedConnection::restart_stall_timer() {
    const bool due = begun_count_ > 0 && timeouts_.stall != Duration(0);
    if (due) {
        loop().schedule(stall_timer_, timeouts_.stall);
        return;
    }
    loop().cancel(stall_timer_);
}

void PipelinedConnection::on_read(std::string_view data) {
    if (blocked()) report_sent_requests();
    read_responses(data);
    restart_read_or_idle_timer();
    deliver_failures();
}

void PipelinedConnection::read_responses(std::string_view data) {
    while (!gone_) {
        if (begun_count_ == 0) {  // unsolicited bytes
            if (!data.empty()) {
                end_message_ = "the upstream sent unsolicited data";
                finish(EndReason::kUnexpectedData);
            }
            return;
        }
        const Step step = parser_.step(data);
        data.remove_prefix(step.consumed);
        switch (step.kind) {
            case Step::Kind::kNeedMore:
                return;
            case Step::Kind::kError:
                end_message_ = parser_.error_reason();
                if (responding_ || !may_follow_excess_bytes())
                    fail_front(ClientError::kProtocol, parser_.error_reason());
                finish(EndReason::kConnectionLost);
                return;
            case Step::Kind::kHead:
                if (!on_head()) return;
                break;
            case Step::Kind::kBody:
                on_body();
                break;
            case Step::Kind::kEnd:
                if (!responding_) {  // end of a 1xx
                    parser_.reset(queue_.front().head);
                } else if (!on_end()) {
                    return;
                }
                break;
        }
    }
}

bool PipelinedConnection::on_head() {
    ResponseHead& head = parser_.response();
    if (head.status < 200) return on_informational(head);
    if (!accept_response(head, head.keep_alive && head.framing != Framing::kUntilClose)) {
        finish(EndReason::kUnexpectedData);
        return false;
    }

    // Obey only the timeout from the Keep-Alive header, and ignore its `max` number of requests. We may
    // already have sent more than `max`, and pipelined requests are safe to resend if the server closes.
    announced_.on_response(head);
    responding_ = true;
    read_disabled_ = false;
    held_bytes_ = 0;
    discarded_bytes_ = 0;
    if (ClientHandler* handler = queue_.front().handler) handler->on_response_head(head);
    return !gone_;
}

bool PipelinedConnection::on_informational(ResponseHead& head) {
    if (head.status == 101) {  // upgrades are never pipelined
        fail_front(ClientError::kProtocol, "the upstream sent an unsolicited upgrade");
        finish(EndReason::kConnectionLost);
        return false;
    }

    informational_bytes_ += head.bytes_size;
    ++informational_count_;
    if (informational_count_ > kInformationalMax || informational_bytes_ > kInformationalBytesMax) {
        fail_front(ClientError::kProtocol, "too many informational responses");
        finish(EndReason::kConnectionLost);
        return false;
    }

    // Do not forward a 1xx response, because it might belong to another client's request. Only the final
    // response shows whether the upstream responds in order.
    return true;
}

void PipelinedConnection::on_body() {
    std::size_t size = 0;
    for (const std::string_view s : parser_.body())
        size += s.size();
    if (ClientHandler* handler = queue_.front().handler) {
        if (read_disabled_) held_bytes_ += size;
        handler->on_response_body(parser_.body());
        if (gone_ || !read_disabled_ || read_stalled_ || held_bytes_ <= kHeldMax) return;
        read_stalled_ = true;
        stop_reading();
        cancel_silence_timers();
        return;
    }

    discarded_bytes_ += size;
    if (discarded_bytes_ > kDroppedMax) {
        end_message_ = "an earlier response, whose client had disconnected, was too large to discard";
        finish(EndReason::kCanceled);
    }
}

bool PipelinedConnection::on_end() {
    ClientHandler* handler = queue_.front().handler;
    const bool goes_on = on_response_complete() && parser_.error() == ParseError::kNone;
    queue_.pop_front();
    --begun_count_;
    if (sent_count_ > 0) --sent_count_;
    restart_stall_timer();
    if (!outgoing_.empty()) loop().add_turn_end(*this);
    responding_ = false;
    read_disabled_ = false;
    informational_count_ = 0;
    informational_bytes_ = 0;
    if (read_stalled_) {
        read_stalled_ = false;
        start_reading();
    }

    // The trailers point into the parser, so the parser must not be reset while the handler runs. The handler
    // may call push(), which skips its reset while `delivering_end_` is true.
    delivering_end_ = true;
    if (handler != nullptr) handler->on_response_end(parser_.trailers());
    delivering_end_ = false;
    if (gone_) return false;
    if (!goes_on) {
        finish(EndReason::kCanceled);
        return false;
    }
    parser_.reset(!queue_.empty() && queue_.front().head);
    return true;
}

// ---- ends -------------------------------------------------------------------------------------------------

void PipelinedConnection::on_eof() {
    if (responding_ && !eof_unauthenticated() && parser_.finish()) {  // ends a close-delimited body
        if (on_end()) finish(EndReason::kConnectionLost);
    } else {
        on_connection_lost("the upstream closed the connection");
    }
    deliver_failures();
}

void PipelinedConnection::on_error(int os_error) {
    if (connected_ && os_error == kPeerVanished) {
        on_connection_lost(kVanishedReason);
    } else if (connected_) {
        on_connection_lost(tls_failure() ? tls_failure().reason : "the upstream reset the connection");
    } else {
        fail_to_connect(connect_failure(*this));
    }
    deliver_failures();
}

// Keep reading for kWriteErrorGrace after a failed write, because the upstream may have sent responses before
// it closed (RFC 9112 section 9.5).
void PipelinedConnection::on_write_error(int os_error) {
    if (!connected_ || queue_.empty() || !reading()) {
        on_error(os_error);
        return;
    }
    write_failed_ = true;
    cancel_silence_timers();
    loop().schedule(write_error_timer_, kWriteErrorGrace);
}

void PipelinedConnection::on_connection_lost(const char* reason) {
    end_message_ = reason;
    finish(EndReason::kConnectionLost);
}

void PipelinedConnection::cancel() {
    end_message_ = "the pipelined connection was canceled";
    finish(EndReason::kCanceled);
    deliver_failures();
}

void PipelinedConnection::on_connect_failed() {
    if (gone_) return;
    const uv::Loop::Event event(loop());
    if (open_error_ != 0) {
        const ClientError error =
            uv::is_resource_shortage(open_error_) ? ClientError::kLocal : ClientError::kConnectRefused;
        fail_to_connect({.error = error, .reason = "cannot connect to the upstream"});
    } else {
        fail_to_connect({.error = ClientError::kConnectTimeout,
                         .reason = "the upstream did not accept the connection in time"});
    }
    deliver_failures();
}

void PipelinedConnection::on_idle_timeout() {
    if (gone_) return;
    // The connection is not idle if a request was pushed in this turn and has yet to be written.
    if (!queue_.empty()) {
        restart_read_timer();
        return;
    }
    const uv::Loop::Event event(loop());
    finish(EndReason::kCanceled);
    deliver_failures();
}

void PipelinedConnection::on_read_timeout() {
    if (gone_) return;
    const uv::Loop::Event event(loop());
    if (!queue_.empty()) {
        const bool taken = sent_count_ > 0;
        fail_front(
            taken ? ClientError::kReadTimeout : ClientError::kWriteTimeout,
            taken ? "the upstream did not respond in time" : "the upstream did not read the request in time");
        end_message_ = "an earlier pipelined response timed out";
    }
    finish(front_may_be_discarded() ? EndReason::kConnectionLost : EndReason::kCanceled);
    deliver_failures();
}

void PipelinedConnection::on_write_error_timeout() {
    if (gone_) return;
    const uv::Loop::Event event(loop());
    if (queue_.empty()) {
        finish(EndReason::kCanceled);
    } else {
        on_connection_lost("the upstream closed the connection");
    }
    deliver_failures();
}

void PipelinedConnection::cancel_silence_timers() {
    loop().cancel(idle_timer_);
    loop().cancel(read_timer_);
    loop().cancel(write_error_timer_);
}

void PipelinedConnection::on_stall_timeout() {
    const uv::Loop::Event event(loop());
    end_message_ = "an earlier pipelined response stalled";
    on_pipeline_stalled();
    if (!has_waiting_requests() && !front_may_be_discarded()) finish(EndReason::kCanceled);
    deliver_failures();
}

void PipelinedConnection::fail_to_connect(const ClientFailure& failure) {
    for (PipelinedRequest& request : queue_)
        pending_failures_.push_back({request.id, std::exchange(request.handler, nullptr), failure});
    finish(EndReason::kConnectionLost);
}

// Fails only the first request. The requests behind it get a different failure.
void PipelinedConnection::fail_front(ClientError error, const char* reason) {
    PipelinedRequest& front = queue_.front();
    end_message_ = reason;
    if (front.handler == nullptr || front_may_be_discarded()) return;
    pending_failures_.push_back(
        {front.id, front.handler, {.error = error, .request_sent = true, .reused = true, .reason = reason}});
    front.handler = nullptr;
    on_request_abandoned(front.id);
}

void PipelinedConnection::finish(EndReason why) {
    if (gone_) return;
    on_pipeline_end(why);
    drop();
}

void PipelinedConnection::drop() {
    gone_ = true;
    begun_count_ = 0;
    sent_count_ = 0;
    outgoing_.clear();
    loop().cancel(connect_timer_);
    cancel_silence_timers();
    loop().cancel(stall_timer_);
    on_gone();
    close();
}

void PipelinedConnection::return_request(Id id) {
    remove_request(id,
                   {.error = ClientError::kReset, .reused = true, .reason = end_message_, .returned = true});
}

void PipelinedConnection::fail_request(Id id) {
    const bool begun = responding_ && queue_.front().id == id;
    remove_request(id, {.error = begun ? ClientError::kIncomplete : ClientError::kReset,
                        .reused = true,
                        .reason = end_message_});
}

void PipelinedConnection::remove_request(Id id, const ClientFailure& failure) {
    for (std::size_t i = 0; i < queue_.size(); ++i) {
        PipelinedRequest& request = queue_[i];
        if (request.id != id) continue;
        pending_failures_.push_back({id, request.handler, failure});
        pending_failures_.back().failure.request_sent = i < begun_count_ && !tls_refused();
        // Unsent requests are always removed together, so the whole output buffer is discarded.
        if (i >= begun_count_) outgoing_.clear();
        // The entry stays queued until its response arrives or the connection ends.
        request.handler = nullptr;
        return;
    }
}

// Notifies the handlers of the failures collected so far. Call this last in an event, because a handler may
// retry on another connection or end other requests.
void PipelinedConnection::deliver_failures() {
    if (delivering_failures_) return;
    delivering_failures_ = true;
    // A handler may add failures, which would invalidate an iterator.
    for (std::size_t i = 0; i < pending_failures_.size(); ++i) {
        const ClientFailure failure = pending_failures_[i].failure;
        ClientHandler* const handler = std::exchange(pending_failures_[i].handler, nullptr);
        if (handler != nullptr) handler->on_failed(failure);
    }

    pending_failures_.clear();
    if (gone_) queue_.clear();
    delivering_failures_ = false;
}

}  // namespace outrider::http
