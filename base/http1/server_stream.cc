// Frames and writes one response (RFC 9112 sections 6 and 7). A stream behind earlier requests holds its
// output until it reaches the front of the queue.
#include "base/check.h"
#include "base/http1/server_connection.h"

namespace outrider::http {

namespace {
constexpr std::size_t kPooledHeadMax = 4096;  // largest buffer kept when pooled

// A pooled stream keeps a buffer for held output only up to this capacity.
constexpr std::size_t kPooledOutputMax = 64;

// Upper bounds on the bytes that this file adds to a response head: the status line without its reason
// phrase, the framing headers, and Connection.
constexpr std::size_t kInformationalOverheadMax = 40;
constexpr std::size_t kResponseOverheadMax = 160;

void write_status(HeadWriter& head, int status, std::string_view reason) {
    head.text("HTTP/1.1 ");
    head.number(static_cast<std::uint64_t>(status));
    head.text(" ");
    head.text(reason);
    head.text("\r\n");
}
}  // namespace

void Http1ServerStream::recycle() {
    storage_.clear_if_larger_than(kPooledHeadMax);
    if (held_.capacity() > kPooledOutputMax) std::string().swap(held_);
    held_.clear();
    fixed_charge_.clear();
    charge_.clear();
    next_ = nullptr;
    response_bytes_ = 0;
    request_bytes_ = 0;
    status_ = 0;
    is_front_ = false;
    started_ = false;
    request_complete_ = false;
    response_started_ = false;
    response_finished_ = false;
    bodiless_ = false;
    chunked_ = false;
    until_close_ = false;
    keeps_receiving_ = false;
    tunnel_ = false;
    keep_alive_ = true;
}

void Http1ServerStream::count_memory() {
    const std::size_t bytes = large_head_bytes(request_.bytes_size) + held_.size();
    if (bytes != charge_.bytes()) charge_.set(connection_->loop().budget(), bytes);
}

char* Http1ServerStream::reserve(std::size_t size) {
    if (is_front_) return connection_->reserve(size);
    held_reserve_offset_ = held_.size();
    held_.resize(held_reserve_offset_ + size);
    return held_.data() + held_reserve_offset_;
}

void Http1ServerStream::commit(std::size_t size) {
    if (is_front_) {
        connection_->commit(size);
        return;
    }
    held_.resize(held_reserve_offset_ + size);
    count_memory();
}

void Http1ServerStream::write(std::string_view data, bool stable) {
    response_bytes_ += data.size();
    if (!is_front_) {
        held_.append(data);
        count_memory();
    } else if (stable) {
        connection_->write_stable(data);
    } else {
        connection_->write_copy(data);
    }
}

void Http1ServerStream::send_informational(const ResponseHead& head) {
    // HTTP/1.0 has no 1xx responses (RFC 9110 section 15.2).
    if (request_.version_minor == 0) return;
    if (head.status == 100) connection_->continue_sent(*this);
    const std::string_view reason = head.reason().empty() ? reason_phrase(head.status) : head.reason();
    HeadWriter out(reserve(HeadWriter::bound(head) + reason.size() + kInformationalOverheadMax));
    write_status(out, head.status, reason);
    out.fields(head);
    out.text("\r\n");
    commit(out.size());
}

HeadWriter Http1ServerStream::begin_head(int status, std::string_view reason, Framing body,
                                         std::size_t fields_bound) {
    require(!response_started_, "a response starts once");
    response_started_ = true;
    status_ = status;
    bodiless_ = request_.method == Method::kHead || status == 204 || status == 304 || status == 101;
    const bool length_is_unknown = !bodiless_ && body != Framing::kNone && body != Framing::kLength;
    chunked_ = length_is_unknown && request_.version_minor == 1;
    until_close_ = length_is_unknown && request_.version_minor == 0;
    if (until_close_ || (!request_complete_ && !keeps_receiving_)) keep_alive_ = false;
    HeadWriter head(reserve(fields_bound + reason.size() + kResponseOverheadMax));
    write_status(head, status, reason);
    return head;
}

void Http1ServerStream::end_head(HeadWriter& head, Framing body, std::uint64_t length) {
    if (chunked_) {
        head.text("Transfer-Encoding: chunked\r\n");
    } else if (body == Framing::kLength && status_ != 204 && status_ != 101 && status_ != 304) {
        head.text("Content-Length: ");
        head.number(length);
        head.text("\r\n");
    } else if (body == Framing::kNone && !bodiless_) {
        head.text("Content-Length: 0\r\n");
    }

    // While draining, the last response closes the connection. Requests already received are served first.
    if (connection_->draining_ && !keeps_receiving_ && next_ == nullptr && !connection_->has_next_request())
        keep_alive_ = false;
    if (status_ == 101) {
        head.text("Connection: Upgrade\r\n");
    } else if (!keep_alive_) {
        head.text("Connection: close\r\n");
    } else if (request_.version_minor == 0) {
        head.text("Connection: keep-alive\r\n");
    }
    head.text("\r\n");
    commit(head.size());
}

void Http1ServerStream::write_body(std::span<const std::string_view> slices, bool stable) {
    if (!bodiless_ || tunnel_) write_slices(slices, stable);
}

uv::TcpStream* Http1ServerStream::splice_sink() {
    return is_front_ && response_started_ && !bodiless_ && !chunked_ ? connection_ : nullptr;
}

void Http1ServerStream::finish(std::span<const Field> trailers) {
    require(response_started_ && !response_finished_, "a response ends once, after it began");
    write_end(trailers);
    response_finished_ = true;
    connection_->response_done(*this);
}

bool Http1ServerStream::keep_receiving() {
    keeps_receiving_ = !request_complete_ && !connection_->awaits_continue_;
    return keeps_receiving_;
}

void Http1ServerStream::end_early(std::span<const Field> trailers) {
    write_end(trailers);
    chunked_ = false;  // finish() writes nothing more
    if (tunnel_) connection_->shutdown_write();
}

void Http1ServerStream::abort() {
    keep_alive_ = false;
    connection_->abort_stream(*this, /*reset=*/until_close_);
}

void Http1ServerStream::start_tunnel() {
    tunnel_ = true;
    keep_alive_ = false;
    request_complete_ = false;
    connection_->enter_tunnel();
}

std::string_view Http1ServerStream::peer_ip() const {
    return connection_->peer_ip();
}
const uv::TcpStream& Http1ServerStream::transport() const {
    return *connection_;
}
void Http1ServerStream::read_disable_request() {
    connection_->read_disable_body(*this);
}
void Http1ServerStream::disable_body_timeouts(DisabledTimeouts disabled) {
    if (disabled.request_idle && disabled.request_rate) connection_->disable_body_timeouts(*this);
}
void Http1ServerStream::read_enable_request() {
    connection_->read_enable_body(*this);
}

std::size_t Http1ServerStream::response_capacity() const {
    return is_front_ ? connection_->read_limit_for_sink() : uv::TcpStream::kRead;
}

bool Http1ServerStream::blocked() const {
    return is_front_ ? connection_->blocked() : !held_.empty();
}

}  // namespace outrider::http
