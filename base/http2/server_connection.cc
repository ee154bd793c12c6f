#include "base/http2/server_connection.h"

#include <algorithm>

#include "base/check.h"

namespace outrider::http2 {

namespace {
constexpr Duration kPingWait = std::chrono::seconds(1);  // between the two GOAWAYs
// Closing with unread input sends a reset, which may destroy our last bytes. So we wait for the client's FIN.
constexpr Duration kLingerMin = std::chrono::milliseconds(250);
constexpr Duration kLingerAfterStream = std::chrono::seconds(2);
// A connection with requests may be evicted as a whole once it has been stuck for this long. A connection is
// stuck while the client does not read its output, while a header block is unfinished, or while the input
// from one read remains postponed.
constexpr Duration kStuckAfter = std::chrono::seconds(1);
// A light connection may still start parallel requests when memory is nearly full. To decide whether a
// connection is light, add up http::kStreamBytes for each of its requests and the size of the headers in the
// current read. The sum must be at most this size. Bodies, and the headers of earlier reads, are not counted.
constexpr std::size_t kLightConnectionBytes = 32 * http::kStreamBytes;
}  // namespace

http::AcceptedConnection* ServerHandler::switch_to_http2(http::ServerConnection& from,
                                                         std::string_view earlier, std::string_view data) {
    auto* const connection = new ServerConnection(from.loop(), *this);
    from.leave_list();
    on_connection_replaced(*connection);
    connection->start(from, earlier, data);
    return connection;
}

void ServerConnection::start(http::ServerConnection& from, std::string_view earlier, std::string_view data) {
    peer_ip_ = from.peer_ip();
    idle_since_ = loop().now();
    if (!take_over(from)) {
        drop(http::AbortReason::kShutdown);
        return;
    }

    fixed_charge_.set(loop().budget(),
                      http::kConnectionBytes + http::kHttp2Bytes + (secured() ? http::kTlsBytes : 0));
    keep_alive();  // streams may idle for hours
    announce_streams_max(owner_.limits()->streams_max);
    begin();
    flush();  // SETTINGS precede any GOAWAY
    if (!earlier.empty()) on_read(earlier);
    on_read(data);
}

void ServerConnection::on_read(std::string_view data) {
    require(!postponed_input_, "no input overtakes postponed input");
    earlier_decoded_bytes_ = 0;
    const std::string_view rest = parse_steps(data);
    if (rest.empty()) return;

    postponed_input_ = std::make_unique<PostponedInput>();
    postponed_input_->bytes = rest;
    postponed_input_->unparsed = postponed_input_->bytes;
    postponed_input_->since = loop().now();
    postponed_input_->charge.set(loop().budget(), rest.size());

    // Stop reading until the postponed input is parsed. Otherwise a FIN could end the connection before the
    // requests in that input have started.
    stop_reading();
    postpone();
}

void ServerConnection::on_resumed() {
    postponed_input_->unparsed = parse_steps(postponed_input_->unparsed);
    if (!postponed_input_->unparsed.empty()) {
        postpone();
        return;
    }
    loop().flush();  // writes may point into the input
    postponed_input_.reset();
    start_reading();
}

std::string_view ServerConnection::parse_steps(std::string_view input) {
    while (!ended()) {
        const std::size_t size = frames_.step_size(input);
        parse_step(input.substr(0, size));
        input.remove_prefix(size);
        if (input.empty()) break;
        earlier_decoded_bytes_ += decoded_bytes();
        if (!has_time_left()) break;
    }
    return ended() ? std::string_view() : input;
}

void ServerConnection::parse_step(std::string_view step) {
    if (const auto error = frames_.read(step, loop().now())) {
        end_with(*error, Violation::kProtocol);
        return;
    }
    for (const std::uint32_t id : frames_.take_late_streams()) {
        owner_.on_violation(Violation::kRefusedStream);
        refuse_ignored_stream(id);
    }
    Session::on_read(step);
}

void ServerConnection::on_parsed() {
    // nghttp2 does not report how much of an incomplete header it has buffered, so an incomplete header block
    // is charged at the maximum size.
    head_charge_.set(loop().budget(), frames_.head_began() ? head_limits().head_bytes_max : 0);
    if (!apply_flood_action(frames_.evaluate(take_useful_frames()), Violation::kFrameFlood))
        end_with(ErrorCode::kEnhanceYourCalm, Violation::kFrameFlood);
}

bool ServerConnection::apply_flood_action(FloodAction action, Violation kind) {
    if (action == FloodAction::kDrain && !draining_) {
        owner_.on_violation(kind);
        drain();
    }
    return action != FloodAction::kEnd;
}

// ---- streams ----------------------------------------------------------------------------------------------

class ServerConnection::StreamSlot final : public RefCounted {
  public:
    explicit StreamSlot(Ref<HeldSlots> slots) : slots_(std::move(slots)) { ++slots_->count; }
    ~StreamSlot() override { --slots_->count; }

  private:
    const Ref<HeldSlots> slots_;
};

Ref<RefCounted> ServerConnection::hold_stream_slot() {
    if (!slots_) slots_ = Ref<HeldSlots>(new HeldSlots);
    return Ref<RefCounted>(new StreamSlot(slots_));
}

bool ServerConnection::admits_parallel_stream(std::size_t more_bytes) {
    // Measure the memory first. A single read can start a thousand requests. Until that read has been
    // processed, no other socket is read and nothing is evicted, so upstream responses pile up in the kernel.
    loop().measure_unread_input_if_due();
    const Budget& budget = loop().budget();
    if (budget.admits_parallel_request(more_bytes) && budget.free_bytes() >= 0) return true;

    // Memory is short. In a single read, before anything is evicted, a flood can fill the budget up to
    // Budget::Level::kNearlyFull. To keep serving other clients, let light connections (see
    // kLightConnectionBytes) use half of the memory above that level.
    const std::size_t head_bytes = earlier_decoded_bytes_ + decoded_bytes();
    const bool is_light = active_requests() * http::kStreamBytes + head_bytes <= kLightConnectionBytes;
    const auto unreserved = static_cast<std::size_t>(budget.bytes_max() / 16);
    return is_light && !budget.above(Budget::Level::kFull, more_bytes + unreserved) &&
           !budget.sockets_scarce();
}

Stream* ServerConnection::accept_stream() {
    if (peer_expired()) {
        drain();
        return nullptr;
    }

    if (active_requests() >= streams_max()) return nullptr;

    // Include the decoded bytes. With HPACK, one read can contain many large header blocks, and they are not
    // charged to the budget until they are dispatched.
    if (open_streams() != 0 && !admits_parallel_stream(decoded_bytes())) {
        loop().budget().record_shortage(loop().now());
        return nullptr;
    }

    ServerStream* const stream = owner_.stream_pool().take([] { return new ServerStream; });
    stream->open(*this, resets_.opened());
    owner_.on_streams_changed(1);
    return stream;
}

bool ServerConnection::tolerates_reset(Stream* stream) {
    if (stream == nullptr) {
        owner_.on_violation(Violation::kRefusedStream);
        return apply_flood_action(resets_.record(resets_.opened()), Violation::kResets);
    }

    const auto& ours = static_cast<const ServerStream&>(*stream);
    return !ours.reset_is_early(loop().now()) ||
           apply_flood_action(resets_.record(ours.number()), Violation::kResets);
}

void ServerConnection::release(ServerStream& stream) {
    idle_since_ = loop().now();
    owner_.on_streams_changed(-1);
    owner_.stream_pool().give(&stream);
}

void ServerConnection::watch(ServerStream::Watched& stream) {
    if (!stream.in_list()) watched_.push_back(stream);
    send_later();
}

std::optional<Instant> ServerConnection::stalled_since() {
    std::optional<Instant> latest;
    for (const Stream& stream : streams()) {
        const std::optional<Instant> since = static_cast<const ServerStream&>(stream).stalled_since();
        if (!since) return std::nullopt;
        latest = std::max(latest.value_or(*since), *since);
    }
    return latest;
}

bool ServerConnection::has_stream_that_may_stall() {
    for (const Stream& stream : streams()) {
        if (static_cast<const ServerStream&>(stream).may_stall(loop().now())) return true;
    }
    return false;
}

void ServerConnection::add_eviction_candidates(std::vector<http::EvictionCandidate>& candidates) {
    if (closing()) return;
    const Instant now = loop().now();
    bool has_request = false;
    std::size_t evictable_bytes = 0;
    for (Stream& stream : streams()) {
        has_request |= stream.wire().state.head_dispatched;
        if (const auto candidate = static_cast<ServerStream&>(stream).eviction_candidate(now)) {
            candidates.push_back(*candidate);
            evictable_bytes += candidate->buffered_bytes;
        }
    }

    const bool output_waits = output_memory() != 0 && unsent() != 0;
    const Instant input_began =
        postponed_input_ ? postponed_input_->since : frames_.head_began().value_or(now);
    const Duration stuck = std::max(output_waits ? output_wait() : Duration(0), now - input_began);
    const std::size_t buffered = head_charge_.bytes() + (output_waits ? output_memory() : 0) +
                                 (postponed_input_ ? postponed_input_->charge.bytes() : 0);

    // A proxy in front of Outrider may send the requests of healthy clients and of slow readers over the same
    // connection, and evicting that connection would fail them all. So a connection with requests becomes a
    // candidate only if it is stuck, and its own buffers hold at least as much memory as those of its
    // evictable streams.
    if (has_request && (stuck < kStuckAfter || evictable_bytes > buffered)) return;

    // If the next request has already arrived, the idle time before it must not count toward eviction.
    const bool is_idle =
        open_streams() == 0 && !postponed() && (unread_memory() == 0 || !next_request_arrived());
    candidates.push_back({.connection = this,
                          .fixed_bytes = fixed_charge_.bytes(),
                          .buffered_bytes = buffered + input_memory(),
                          .has_unread_input = unread_memory() != 0,
                          .is_idle = idle_since() && !frames_.head_began() && !output_waits,
                          .waited = is_idle ? std::max(stuck, now - idle_since_) : stuck});
}

std::optional<std::string> ServerConnection::evict(std::int32_t id) {
    if (closing()) return std::nullopt;
    if (id == 0) {
        const bool has_request =
            open_streams() != 0 || postponed() || unsent() != 0 || next_request_arrived();
        kill(has_request ? http::AbortReason::kReadTimeout : http::AbortReason::kShutdown);
        if (postponed_input_) postponed_input_->charge.clear();
        fixed_charge_.clear();
        head_charge_.clear();
        return has_request ? std::optional(std::string()) : std::nullopt;
    }

    for (Stream& each : streams()) {
        if (each.wire().state.id != id) continue;
        auto& stream = static_cast<ServerStream&>(each);
        std::string route(stream.holding().route);
        stream.evict();
        dispatch_pending();
        return route;
    }
    return std::nullopt;
}

// ---- deadlines --------------------------------------------------------------------------------------------

RateMonitor::Rule ServerConnection::rate_rule(std::uint64_t http::ServerLimits::* rate_min) const {
    const http::ServerLimits& limits = *owner_.limits();
    return {.idle_max = limits.body_idle_timeout,
            .grace = limits.rate_window,
            .rate_min = owner_.connections_scarce() ? limits.*rate_min : 0};
}

void ServerConnection::on_flushed() {
    const Instant now = loop().now();
    Instant next = check_streams(now);
    if (!ended()) next = std::min(next, check_connection(now));
    if (!ended() && blocked()) next = std::min(next, check_socket(now));
    if (!ended()) loop().timers().schedule(deadline_check_, next);
}

Instant ServerConnection::check_streams(Instant now) {
    // Iterate over a separate list, because a handler that is notified of a limit may add any stream to the
    // watch list again.
    List<ServerStream::Watched> due;
    while (ServerStream::Watched* const each = watched_.front())
        due.push_back(*each);
    Instant next = Instant::max();
    while (ServerStream::Watched* const each = due.front()) {
        const Instant again = each->stream.check(now);
        if (again != Instant::max()) watched_.push_back(*each);
        next = std::min(next, again);
    }
    return next;
}

Instant ServerConnection::check_connection(Instant now) {
    const http::ServerLimits& limits = *owner_.limits();
    announce_streams_max(limits.streams_max);
    if (!limits.http2) drain();
    Instant next = Instant::max();
    if (const auto began = settings_received() ? frames_.head_began() : idle_since_) {
        next = *began + limits.header_timeout;
        if (now >= next) end_with(ErrorCode::kEnhanceYourCalm, Violation::kSlowHead);
    } else if (open_streams() == 0 && !draining_ && !postponed()) {
        next = idle_since_ + limits.idle_timeout;
        if (now >= next) drain();
    }

    if (goaway_at_ != Instant::max() && (ping_acked() || now >= goaway_at_)) {
        goaway_at_ = Instant::max();
        send_goaway();
    }
    return std::min(next, goaway_at_);
}

// Enforces the minimum read rate on a client that has not read everything from the socket.
Instant ServerConnection::check_socket(Instant now) {
    RateMonitor::Rule rule = rate_rule(&http::ServerLimits::read_rate_min);
    for (const Stream& stream : streams()) {
        if (static_cast<const ServerStream&>(stream).blocks_other_requests())
            rule.idle_max = owner_.limits()->pause_max(/*blocks_other_requests=*/true);
    }

    if (const auto next = socket_rate_.check(now, bytes_written() - unsent(), rule)) return *next;

    // The client reads too slowly. Tolerate that if one of its streams is allowed to stall: a client that
    // pauses such a stream may stop reading the whole socket before its flow-control windows are used up.
    if (has_stream_that_may_stall()) {
        socket_rate_.suspend();
        return now + rule.grace;
    }

    owner_.on_violation(Violation::kSlowReader);
    drop(http::AbortReason::kReadTimeout);
    return Instant::max();
}

void ServerConnection::on_drained() {
    socket_rate_.suspend();
    Session::on_drained();
}

// on_flushed() checks the deadlines, after the output of this turn has left.
void ServerConnection::check_deadlines_soon() {
    if (!ended()) send_later();
}

// The session has ended. The socket stays open while a well-behaved client is still reading our last bytes.
void ServerConnection::on_linger_timeout(Instant now) {
    if (closing()) return;
    if (violation() || unsent() == 0) {
        close(/*reset=*/blocked());
        return;
    }
    loop().timers().schedule(linger_timer_, std::min(check_socket(now), now + kLingerAfterStream));
}

// ---- ends -------------------------------------------------------------------------------------------------

std::optional<Instant> ServerConnection::idle_since() const {
    const bool has_work = open_streams() != 0 || blocked() || postponed();
    return has_work || ended() ? std::nullopt : std::optional(idle_since_);
}

bool ServerConnection::next_request_arrived() const {
    return idle_since() && !frames_.head_began() && input_arrived();
}

void ServerConnection::drain() {
    if (ended() || draining_) return;
    draining_ = true;
    goaway_at_ = loop().now() + kPingWait;
    announce_goaway();
}

void ServerConnection::kill(http::AbortReason reason) {
    if (closing()) return;
    flush();  // responses finished in this turn
    if (ended()) {
        drop(reason);
        return;
    }
    abort_reason_ = reason;
    end_with(ErrorCode::kNoError);
}

void ServerConnection::on_error(int) {
    if (tls_failure().kind != tls::FailureKind::kNone) owner_.count_tls(tls_failure().kind);
    drop(http::AbortReason::kClientGone);
}

void ServerConnection::drop(http::AbortReason reason) {
    abort_reason_ = reason;
    if (ended()) {
        close(/*reset=*/blocked() || reason == http::AbortReason::kReadTimeout);
        return;
    }
    end();
}

void ServerConnection::on_ended() {
    loop().cancel(deadline_check_);
    if (violation()) owner_.on_violation(*violation());
    if (abort_reason_ || (violation() && blocked())) {
        close(/*reset=*/blocked() || abort_reason_ == http::AbortReason::kReadTimeout);
        return;
    }

    shutdown_write();
    loop().timers().schedule(linger_timer_,
                             std::max(loop().now() + kLingerMin, idle_since_ + kLingerAfterStream));
}

}  // namespace outrider::http2
