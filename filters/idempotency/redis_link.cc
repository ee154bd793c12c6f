#include "filters/idempotency/redis_link.h"

#include <algorithm>

#include "base/check.h"
#include "base/uv/acceptor.h"
#include "filters/idempotency/redis_scripts.h"

namespace outrider::idempotency {

using namespace std::chrono_literals;

namespace {
constexpr Duration kBackoffFirst = 50ms;
constexpr Duration kBackoffMax = 2s;
constexpr Duration kBrokenAfterMin = 200ms;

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
      where_(describe_url(settings.url)) {
    loop_.schedule(*this, 0ns);
}

RedisLink::~RedisLink() = default;

// Connecting
// ---------------------------------------------------------------------------------------------------------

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
    server_ = *choice.master;
    finder_.find(server_, [this](Result<std::vector<RedisAddress>> found) {
        if (!found) {
            fail(RedisError::kUnreachable, found.error());
            return;
        }
        addresses_ = std::move(found.value());
        connect();
    });
}

// A former master accepts writes for some seconds more, and then discards them.
void RedisLink::on_master_changed() {
    if (state_ != State::kBackoff && master_.get().master == server_) return;
    failures_ = 0;
    state_ == State::kBackoff ? find() : fail(RedisError::kReplaced, {});
}

void RedisLink::connect() {
    state_ = State::kConnecting;
    // Each attempt uses the next address of the name.
    const RedisAddress& to = addresses_[failures_ % addresses_.size()];
    where_ = to.text();
    auto connection = RedisConnection::open(loop_, to, *this);
    if (!connection) {
        fail(RedisError::kUnreachable, connection.error());
        return;
    }
    connection_ = std::move(connection.value());
    loop_.schedule(*this, settings_.connect_timeout);
}

void RedisLink::handshake() {
    std::string out;
    const auto send = [&](Step step) {
        connection_->command(out);
        steps_.push_back(step);
        out.clear();
    };
    const config::RedisUrl& url = settings_.url;
    steps_.clear();
    if (!url.password.empty()) {
        RedisCommand auth(out, url.user.empty() ? 2 : 3);
        auth.word("AUTH");
        if (!url.user.empty()) auth.word(url.user);
        auth.word(url.password);
        send(Step::kAuth);
    }
    if (url.db != 0) {
        RedisCommand(out, 2).word("SELECT").number(url.db);
        send(Step::kSelect);
    }
    RedisCommand(out, 1).word("ROLE");
    send(Step::kRole);
    if (use_ == Use::kChannels) return;
    for (std::size_t i = 0; i < kRedisScripts; ++i) {
        RedisCommand(out, 3).word("SCRIPT").word("LOAD").word(script_text(static_cast<RedisScript>(i)));
        send(Step::kScript);
    }
    RedisCommand(out, 2).word("INFO").word("memory");
    send(Step::kMemory);
}

void RedisLink::on_handshake_reply(const redisReply& reply) {
    const Step step = steps_.front();
    steps_.pop_front();
    const auto error = error_of(reply);
    // The Redis user may lack permission for ROLE and INFO.
    const bool needed = step != Step::kRole && step != Step::kMemory;
    if (error && step == Step::kAuth &&
        (error->kind == RedisError::kOther || error->kind == RedisError::kNotPermitted)) {
        // The error text is withheld: "unknown command 'AUTH', with args beginning with: ..." has the
        // password.
        fail(RedisError::kCredentials, {});
        return;
    }
    if (error && (needed || error->kind != RedisError::kNotPermitted) && step != Step::kMemory) {
        fail(error->kind, error->error);
        return;
    }
    if (step == Step::kRole && !error && reply.type == REDIS_REPLY_ARRAY && reply.elements > 0 &&
        text_of(*reply.element[0]) != "master") {
        fail(RedisError::kReadOnly, {});
        return;
    }
    if (step == Step::kMemory) check_eviction_policy(reply);
    if (steps_.empty()) become_ready();
}

void RedisLink::check_eviction_policy(const redisReply& reply) {
    constexpr std::string_view kPolicy = "maxmemory_policy:";
    std::string_view text = text_of(reply);
    const auto at = reply.type == REDIS_REPLY_ERROR ? std::string_view::npos : text.find(kPolicy);
    if (at == std::string_view::npos) return;
    text.remove_prefix(at + kPolicy.size());
    text = text.substr(0, text.find_first_of("\r\n"));
    if (text != "noeviction") error_log_.may_evict(where_, text);
}

void RedisLink::tried() {
    if (!tried_) listener_.on_link_tried();
    tried_ = true;
}

void RedisLink::become_ready() {
    state_ = State::kReady;
    tried();
    loop_.cancel(*this);
    if (use_ == Use::kCommands) error_log_.on_recovered(where_);
    listener_.on_link_up();
}

void RedisLink::fail(RedisError kind, std::string_view error) {
    if (state_ == State::kBackoff) return;
    const bool was_ready = ready();
    state_ = State::kBackoff;
    tried();
    error_log_.on_error(kind, where_, error, loop_.now());
    finder_.cancel();
    connection_.reset();
    steps_.clear();
    const Duration backoff_cap = std::min(kBackoffMax, kBackoffFirst * (1 << std::min(failures_, 6u)));
    ++failures_;
    loop_.schedule(
        *this,
        Duration(static_cast<std::int64_t>(random_.below(static_cast<std::uint64_t>(backoff_cap.count())))));
    overdue_ = pending_bytes_ = 0;
    std::deque<PendingCall> lost;
    lost.swap(calls_);
    if (was_ready) listener_.on_link_down();
    for (PendingCall& pending : lost) {
        RedisCall& call = *pending.call;
        call.on_lost(std::move(pending.call));
    }
}

// Calls
// ---------------------------------------------------------------------------------------------------------

bool RedisLink::submit(std::unique_ptr<RedisCall>& call, std::string_view command) {
    const bool full = calls_.size() >= kOutstandingMax || pending_bytes_ + command.size() > kOutstandingBytes;
    if (!ready() || (full && !calls_.empty())) return false;
    connection_->command(command);
    calls_.push_back({std::move(call), loop_.now(), command.size()});
    pending_bytes_ += command.size();
    if (!scheduled()) arm_for_oldest();
    return true;
}

void RedisLink::channel_command(std::string_view command) {
    if (ready()) connection_->channel_command(command);
}

void RedisLink::on_reply(const redisReply& reply) {
    if (!steps_.empty()) {
        on_handshake_reply(reply);
        return;
    }
    require(!calls_.empty(), "a Redis reply needs an outstanding call");
    failures_ = 0;
    if (error_reported_ && reply.type != REDIS_REPLY_ERROR) {
        error_reported_ = false;
        error_log_.on_recovered(where_);
    }
    std::unique_ptr<RedisCall> call = std::move(calls_.front().call);
    if (calls_.front().overdue) --overdue_;
    pending_bytes_ -= calls_.front().bytes;
    calls_.pop_front();
    // The timer is not rearmed: it already fires no later than the next call needs.
    RedisCall& pending = *call;
    pending.on_reply(std::move(call), reply);
}

void RedisLink::on_error(RedisError kind, std::string_view error) {
    if (kind == RedisError::kNoScript) return;
    if (ready() && ends_connection(kind)) {
        fail(kind, error);
    } else {
        error_reported_ = true;
        error_log_.on_error(kind, where_, error, loop_.now());
    }
}

Duration RedisLink::broken_after() const {
    return std::max(2 * settings_.operation_timeout, kBrokenAfterMin);
}

// All calls have the same timeout, so the first call that is not overdue expires next.
void RedisLink::arm_for_oldest() {
    loop_.cancel(*this);
    if (calls_.empty()) return;
    Instant due = calls_.front().at + broken_after();
    if (overdue_ < calls_.size()) due = std::min(due, calls_[overdue_].at + settings_.operation_timeout);
    loop_.schedule(*this, due - loop_.now());
}

void RedisLink::on_timeout(Instant now) {
    if (state_ == State::kBackoff) {
        find();
        return;
    }
    if (state_ == State::kConnecting) {
        fail(RedisError::kUnreachable, "no connection within connect_timeout");
        return;
    }
    if (!ready() || calls_.empty()) return;
    const bool overdue = overdue_ < calls_.size() && calls_[overdue_].at + settings_.operation_timeout <= now;
    if (!overdue && calls_.front().at + broken_after() > now) {
        arm_for_oldest();
        return;
    }
    // If this thread was late, the replies may have arrived already.
    connection_->read_now();
    if (!ready()) return;
    if (!calls_.empty() && calls_.front().at + broken_after() <= now) {
        fail(RedisError::kSlow, {});
        return;
    }
    while (ready() && overdue_ < calls_.size() && calls_[overdue_].at + settings_.operation_timeout <= now) {
        PendingCall& pending = calls_[overdue_++];
        pending.overdue = true;
        error_reported_ = true;
        error_log_.on_error(RedisError::kSlow, where_, {}, now);
        pending.call->on_timeout();
    }
    if (ready()) arm_for_oldest();
}

}  // namespace outrider::idempotency
