#include "filters/idempotency/redis/link.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/uv/acceptor.h"
#include "filters/idempotency/redis/info.h"

namespace outrider::idempotency {

using namespace std::chrono_literals;

namespace {
constexpr Duration kBackoffFirst = 50ms;
constexpr Duration kBackoffMax = 2s;
constexpr Duration kBrokenAfterMin = 200ms;
constexpr Duration kReplicaProbeInterval = 1s;
// A seed names the slot's owner, and the owner may name the target of a migration.
constexpr unsigned kRedirectsAtOnce = 3;

std::string describe_url(const config::RedisUrl& url) {
    return url.sentinel ? "Sentinel's \"" + url.service + "\"" : to_string(url.hosts.front());
}
}  // namespace

RedisLink::RedisLink(uv::Loop& loop, const config::StoreSettings& settings, RedisMaster& master,
                     RedisErrorLog& error_log, Listener& listener, Use use)
    : loop_(loop),
      settings_(settings),
      master_(master),
      error_log_(error_log),
      listener_(listener),
      use_(use),
      subscription_(master, loop, [this] { on_master_changed(); }),
      finder_(loop),
      random_(uv::random_seed()),
      scripts_(settings.prefix),
      where_(describe_url(settings.url)) {
    loop_.schedule(*this, 0ns);
}

RedisLink::~RedisLink() = default;

// ---- Connecting -------------------------------------------------------------------------------------------

void RedisLink::find() {
    loop_.cancel(*this);
    const MasterChoice choice = master_.get();
    if (!choice.master && choice.problem.empty()) return;  // on_master_changed() follows
    state_ = State::kFinding;
    where_ = describe_url(settings_.url);
    if (!choice.problem.empty()) {
        fail(RedisError::kUnreachable, choice.problem);
        return;
    }
    // Each attempt uses the next server, and each round of the servers uses the next address of their names.
    std::vector<config::HostPort> entries = master_.entries();
    if (entries.empty()) entries.push_back(*choice.master);
    server_ = redirect_ ? redirect_->server : entries[failures_ % entries.size()];
    if (!settings_.url.sentinel) where_ = to_string(server_);
    finder_.find(server_,
                 [this, round = failures_ / entries.size()](Result<std::vector<RedisAddress>> found) {
                     if (found) {
                         connect((*found)[round % found->size()]);
                     } else {
                         fail(RedisError::kUnreachable, found.error().message);
                     }
                 });
}

// A former master accepts writes for some seconds more, and then discards them.
void RedisLink::on_master_changed() {
    if (state_ != State::kBackoff && master_.get().master == server_) return;
    failures_ = 0;
    if (state_ == State::kBackoff) return find();
    fail(RedisError::kReplaced, {});
}

void RedisLink::connect(const RedisAddress& to) {
    state_ = State::kConnecting;
    where_ = to.text();
    auto connection = RedisConnection::open(loop_, to, master_.tls_for(settings_, server_), *this);
    if (!connection) return fail(RedisError::kUnreachable, connection.error().message);
    connection_ = std::move(connection.value());
    handshake_.emplace(settings_, server_,
                       RedisHandshake::Options{.load_scripts = use_ == Use::kCommands,
                                               .asking = redirect_ && redirect_->asking});
    loop_.schedule(*this, settings_.connect_timeout);
}

void RedisLink::continue_handshake() {
    for (const std::string& command : handshake_->take_commands())
        connection_->command(command);
    if (handshake_->done()) become_ready();
}

void RedisLink::on_handshake_reply(const redisReply& reply) {
    const auto failure = handshake_->on_reply(reply);
    if (!failure) return continue_handshake();
    if (!handshake_->nodes().empty()) master_.set_nodes(handshake_->nodes());
    redirect_ = read_redirect(reply, server_, redirect_ && redirect_->asking);
    // A link that is down holds no call, so it need not hurry. Otherwise move_timer_ ends the attempts.
    if (redirect_ && (up_ || redirects_ < kRedirectsAtOnce)) return follow_redirect();
    fail(failure->kind, failure->error);
}

void RedisLink::become_ready() {
    state_ = State::kReady;
    ++connections_;
    loop_.cancel(move_timer_);
    scripts_ = RedisScripts(handshake_->prefix());
    cluster_ = handshake_->cluster();
    master_.set_nodes(handshake_->nodes());
    if (use_ == Use::kCommands) {
        error_log_.on_risks(redis_risks(handshake_->info(), settings_));
        error_log_.on_recovered(where_);
    }
    handshake_.reset();
    redirect_.reset();
    redirects_ = 0;
    redirected_ = 0;
    replicas_missing_ = false;
    for (const PendingCall& pending : held_)
        connection_->command(pending.command);
    calls_.swap(held_);
    arm();
    const bool was_up = std::exchange(up_, true);
    tried();
    if (!was_up) listener_.on_link_up();
}

void RedisLink::tried() {
    if (!tried_) listener_.on_link_tried();
    tried_ = true;
}

void RedisLink::disconnect(Duration until_next) {
    state_ = State::kBackoff;
    finder_.cancel();
    connection_.reset();
    handshake_.reset();
    expired_at_.reset();
    loop_.schedule(*this, until_next);
}

void RedisLink::fail(RedisError kind, std::string_view error) {
    if (state_ == State::kBackoff && !up_) return;
    const bool was_up = std::exchange(up_, false);
    error_log_.on_error(kind, where_, error, loop_.now());
    const Duration backoff_cap = std::min(kBackoffMax, kBackoffFirst * (1 << std::min(failures_, 6u)));
    ++failures_;
    disconnect(
        Duration(static_cast<std::int64_t>(random_.below(static_cast<std::uint64_t>(backoff_cap.count())))));
    loop_.cancel(move_timer_);
    redirect_.reset();
    redirects_ = 0;
    overdue_ = redirected_ = 0;
    waiting_ = false;
    std::deque<PendingCall> lost[] = {std::exchange(unconfirmed_, {}), std::exchange(calls_, {}),
                                      std::exchange(held_, {})};
    tried();
    if (was_up) listener_.on_link_down();
    for (std::deque<PendingCall>& queue : lost) {
        for (PendingCall& pending : queue)
            lose(std::move(pending));
    }
}

// ---- Calls ------------------------------------------------------------------------------------------------

bool RedisLink::submit(std::unique_ptr<RedisCall>& call, std::string_view command) {
    const bool full = outstanding() >= kOutstandingMax || pending_bytes_ + command.size() > kOutstandingBytes;
    if (!up_ || (full && outstanding() != 0)) return false;
    PendingCall pending{std::move(call), loop_.now(), command.size()};
    pending_bytes_ += command.size();
    if (cluster_ || state_ != State::kReady) pending.command = command;
    if (state_ == State::kReady) {
        send(std::move(pending), command);
    } else {
        held_.push_back(std::move(pending));
    }
    return true;
}

void RedisLink::send(PendingCall pending, std::string_view command) {
    connection_->command(command);
    calls_.push_back(std::move(pending));
    // A running timer already fires no later than this call needs.
    if (!scheduled()) arm();
}

void RedisLink::channel_command(std::string_view command) {
    if (state_ == State::kReady) connection_->channel_command(command);
}

void RedisLink::on_reply(RedisReply reply) {
    if (handshake_) return on_handshake_reply(*reply);
    require(!calls_.empty(), "a Redis reply needs an outstanding call");
    PendingCall pending = std::move(calls_.front());
    calls_.pop_front();
    if (pending.overdue) --overdue_;
    if (pending.call == nullptr) {
        on_wait_reply(*reply);
    } else if (auto redirect = read_redirect(*reply, server_, false)) {
        on_redirect(std::move(pending), *reply, std::move(*redirect));
    } else if (settings_.wait_replicas != 0 && !pending.overdue && pending.call->needs_replicas(*reply)) {
        pending.reply = std::move(reply);
        unconfirmed_.push_back(std::move(pending));
        wait_for_replicas();
    } else {
        deliver(std::move(pending), *reply);
    }
    if (state_ == State::kLeaving && calls_.empty()) follow_redirect();
}

void RedisLink::deliver(PendingCall pending, const redisReply& reply) {
    if (reply.type != REDIS_REPLY_ERROR) {
        failures_ = 0;
        if (std::exchange(error_reported_, false) && !replicas_missing_) error_log_.on_recovered(where_);
    }
    pending_bytes_ -= pending.bytes;
    RedisCall& call = *pending.call;
    call.on_reply(std::move(pending.call), reply);
}

void RedisLink::lose(PendingCall pending) {
    pending_bytes_ -= pending.bytes;
    if (RedisCall* const call = pending.call.get()) call->on_lost(std::move(pending.call));
}

void RedisLink::on_error(RedisError kind, std::string_view error) {
    if (kind == RedisError::kNoScript) return;
    if (up_ && ends_connection(kind)) {
        fail(kind, error);
    } else {
        error_reported_ = true;
        error_log_.on_error(kind, where_, error, loop_.now());
    }
}

// ---- Redirects --------------------------------------------------------------------------------------------

void RedisLink::on_redirect(PendingCall pending, const redisReply& reply, RedisRedirect redirect) {
    redirect_ = std::move(redirect);
    state_ = State::kLeaving;
    const bool resend = !pending.overdue && !pending.command.empty();
    // The move must end before the oldest held call times out.
    const Instant until = (resend ? pending.at : loop_.now()) + settings_.operation_timeout;
    if (until < move_timer_.deadline()) loop_.timers().schedule(move_timer_, until);
    if (!resend) return deliver(std::move(pending), reply);
    held_.insert(held_.begin() + static_cast<std::ptrdiff_t>(redirected_++), std::move(pending));
}

void RedisLink::follow_redirect() {
    disconnect(++redirects_ <= kRedirectsAtOnce ? 0ns : kBackoffFirst);
}

// ---- Replicas ---------------------------------------------------------------------------------------------

void RedisLink::wait_for_replicas() {
    if (!unconfirmed_.empty()) send_wait(settings_.operation_timeout / 2);
}

// The WAIT is brief, because it delays the replays behind it.
void RedisLink::probe_replicas() {
    if (!replicas_missing_ || state_ != State::kReady) return;
    send_wait(1ms);
    loop_.schedule(replica_timer_, kReplicaProbeInterval);
}

void RedisLink::send_wait(Duration limit) {
    if (std::exchange(waiting_, true)) return;
    // The limit is rounded up, because 0 would mean that WAIT blocks forever.
    const auto millis = std::chrono::ceil<std::chrono::milliseconds>(limit);
    std::string command;
    RedisCommand(command, 3)
        .word("WAIT")
        .number(settings_.wait_replicas)
        .number(static_cast<std::uint64_t>(millis.count()));
    send({nullptr, loop_.now()}, command);
}

// Replies come in order, so Redis has executed every unconfirmed call before this WAIT.
void RedisLink::on_wait_reply(const redisReply& reply) {
    waiting_ = false;
    if (const auto failure = error_of(reply)) {
        replicas_missing_ = true;
        error_log_.on_error(failure->kind, where_, failure->error, loop_.now());
        for (PendingCall& pending : std::exchange(unconfirmed_, {}))
            lose(std::move(pending));
        return;
    }
    if (reply.type != REDIS_REPLY_INTEGER || reply.integer < settings_.wait_replicas)
        return wait_for_replicas();
    replicas_missing_ = false;
    // The worker that has reported missing replicas may be idle now.
    error_log_.on_recovered(where_);
    for (PendingCall& pending : std::exchange(unconfirmed_, {})) {
        const RedisReply confirmed = std::move(pending.reply);
        deliver(std::move(pending), *confirmed);
    }
}

// ---- Time limits ------------------------------------------------------------------------------------------

Duration RedisLink::broken_after() const {
    return std::max(2 * settings_.operation_timeout, kBrokenAfterMin);
}

// All calls have the same timeout, so in each queue the first call that is not overdue expires next.
Instant RedisLink::next_deadline() const {
    Instant due = Instant::max();
    if (!calls_.empty()) due = calls_.front().at + broken_after();
    if (overdue_ < calls_.size()) due = std::min(due, calls_[overdue_].at + settings_.operation_timeout);
    if (!unconfirmed_.empty()) due = std::min(due, unconfirmed_.front().at + settings_.operation_timeout);
    return due;
}

void RedisLink::arm() {
    const Instant due = next_deadline();
    if (due == Instant::max()) return loop_.cancel(*this);
    loop_.timers().schedule(*this, due);
}

void RedisLink::on_timeout(Instant now) {
    if (state_ == State::kBackoff) return find();
    if (state_ == State::kConnecting) {
        return fail(RedisError::kUnreachable, "no connection within connect_timeout" +
                                                  RedisConnection::timeout_hint(settings_.url.tls));
    }
    if (const auto expired_at = std::exchange(expired_at_, std::nullopt)) {
        expire_calls(*expired_at);
    } else if (next_deadline() <= now) {
        expired_at_ = now;
        return loop_.schedule(*this, RedisConnection::kReadDelay);
    }
    if (connection_ != nullptr) arm();
}

// A callback may close the connection, which empties the queues.
void RedisLink::expire_calls(Instant now) {
    if (!calls_.empty() && calls_.front().at + broken_after() <= now) return fail(RedisError::kSlow, {});
    while (!unconfirmed_.empty() && unconfirmed_.front().at + settings_.operation_timeout <= now) {
        PendingCall pending = std::move(unconfirmed_.front());
        unconfirmed_.pop_front();
        replicas_missing_ = true;
        loop_.schedule(replica_timer_, kReplicaProbeInterval);
        error_log_.on_error(RedisError::kUnconfirmed, where_, {}, now);
        lose(std::move(pending));
    }
    while (overdue_ < calls_.size() && calls_[overdue_].at + settings_.operation_timeout <= now) {
        PendingCall& pending = calls_[overdue_++];
        pending.overdue = true;
        if (pending.call == nullptr) continue;
        error_reported_ = true;
        error_log_.on_error(RedisError::kSlow, where_, {}, now);
        pending.call->on_timeout();
    }
}

}  // namespace outrider::idempotency
