#include "filters/idempotency/redis_connection.h"

#include <cerrno>

#include <fcntl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/check.h"
#include "base/uv/acceptor.h"
#include "base/uv/poll.h"

namespace outrider::idempotency {

namespace {
// Limits the reads per event: hiredis reads 16 KiB at a time, and poll is level-triggered.
constexpr int kReadsPerEvent = 16;
}  // namespace

std::string RedisAddress::text() const {
    const bool v6 = ip.find(':') != std::string::npos;
    return (v6 ? "[" + ip + "]" : ip) + ":" + std::to_string(port);
}

// Adapts hiredis to the loop. A bridge outlives its connection until the running hiredis call returns, and is
// released when hiredis cleans up.
class RedisConnection::Bridge final : public uv::Poll::Handler, private uv::TurnEnd {
  public:
    Bridge(uv::Loop& loop, Listener& listener) : loop_(loop), listener_(&listener) {}

    static Result<std::shared_ptr<Bridge>> open(uv::Loop& loop, const RedisAddress& to, Listener& listener);

    void command(std::string_view formatted, redisCallbackFn* callback) {
        if (context_ == nullptr) return;  // on_broken() is pending
        if (callback == &Bridge::on_reply) {
            ++outstanding_;
        } else {
            subscribed_ = true;  // unsolicited messages are now expected
        }
        redisAsyncFormattedCommand(context_, callback, nullptr, formatted.data(), formatted.size());
    }
    void abandon() {
        listener_ = nullptr;
        if (context_ != nullptr) redisAsyncFree(context_);
    }
    void read_some();
    std::uint64_t writes() const { return writes_; }

    static void on_reply(redisAsyncContext* context, void* reply, void*);
    static void on_channel(redisAsyncContext* context, void* reply, void*);

  private:
    void attach(redisAsyncContext* context);
    void on_readable() override { read_some(); }
    void on_writable() override { write_now(); }
    void on_turn_end() override { write_now(); }
    void write_now();
    void wants_write();
    void watch() {
        if (poll_ != nullptr) poll_->watch(reading_, writing_);
    }
    bool no_unsolicited_reply(bool in_buffer);
    void notify_connected();
    void broken(const std::string& why);
    void cleaned_up();

    static Bridge& of(void* data) { return *static_cast<Bridge*>(data); }

    uv::Loop& loop_;
    Listener* listener_;  // null: notified or gone
    redisAsyncContext* context_ = nullptr;
    std::unique_ptr<uv::Poll> poll_;
    std::shared_ptr<Bridge> self_;  // while hiredis points to this
    bool reading_ = false;
    bool writing_ = false;
    bool in_write_ = false;
    bool connected_ = false;
    bool connected_notified_ = false;
    bool subscribed_ = false;
    std::uint64_t outstanding_ = 0;
    std::uint64_t replies_ = 0;
    std::uint64_t writes_ = 0;
};

Result<std::shared_ptr<RedisConnection::Bridge>> RedisConnection::Bridge::open(uv::Loop& loop,
                                                                               const RedisAddress& to,
                                                                               Listener& listener) {
    redisAsyncContext* const context =
        redisAsyncConnect(to.ip.c_str(), to.port);  // a literal: no blocking lookup
    if (context == nullptr) return Error{"out of memory"};
    const auto failed = [&](std::string why) {
        redisAsyncFree(context);
        return Error{std::move(why)};
    };
    if (context->err != 0) return failed(context->errstr);
    if (uv::is_reserved_fd(context->c.fd)) return failed("no file descriptor is left");
    ::fcntl(context->c.fd, F_SETFD, FD_CLOEXEC);
    auto bridge = std::make_shared<Bridge>(loop, listener);
    auto poll = uv::Poll::open(loop, context->c.fd, *bridge);
    if (!poll) return failed(poll.error());
    bridge->poll_ = std::move(poll.value());
    bridge->self_ = bridge;
    bridge->attach(context);
    return bridge;
}

void RedisConnection::Bridge::attach(redisAsyncContext* context) {
    context_ = context;
    context->data = this;
    context->ev.data = this;
    context->ev.addRead = [](void* data) { of(data).reading_ = true, of(data).watch(); };
    context->ev.delRead = [](void* data) { of(data).reading_ = false, of(data).watch(); };
    context->ev.addWrite = [](void* data) { of(data).wants_write(); };
    context->ev.delWrite = [](void* data) { of(data).writing_ = false, of(data).watch(); };
    context->ev.cleanup = [](void* data) { of(data).cleaned_up(); };
    redisAsyncSetConnectCallback(context, [](const redisAsyncContext* done, int status) {
        // The next step waits until hiredis has returned: version 0.14 may not be called here.
        if (status == REDIS_OK && done->data != nullptr) of(done->data).connected_ = true;
    });
}

// While connecting, writability signals that the connection is established.
void RedisConnection::Bridge::wants_write() {
    if (connected_ && !in_write_) {
        if (!writing_) loop_.add_turn_end(*this);
        return;
    }
    writing_ = true;
    watch();
}

void RedisConnection::Bridge::write_now() {
    if (context_ == nullptr) return;
    const auto keep = self_;
    in_write_ = true;
    if (connected_) ++writes_;
    redisAsyncHandleWrite(context_);
    in_write_ = false;
    notify_connected();
}

void RedisConnection::Bridge::read_some() {
    const auto keep = self_;
    for (int i = 0; i < kReadsPerEvent && context_ != nullptr; ++i) {
        if (connected_ && outstanding_ == 0 && !subscribed_ && !no_unsolicited_reply(false)) return;
        const std::uint64_t before = replies_;
        const std::size_t held = context_->c.reader->len;
        redisAsyncHandleRead(context_);
        notify_connected();
        if (context_ == nullptr) return;
        if (context_->c.reader->len > kReplyBytesMax) {
            broken("a reply of more than 32 MiB");
            return;
        }
        // No complete or partial reply arrived, so the socket is drained.
        if (replies_ == before && context_->c.reader->len == held) return;
        if (outstanding_ == 0) return;
    }
}

void RedisConnection::Bridge::notify_connected() {
    if (!connected_ || connected_notified_ || listener_ == nullptr || context_ == nullptr) return;
    connected_notified_ = true;
    redisEnableKeepAlive(&context_->c);
    listener_->on_connected();
}

// Returns false and closes the connection if an unsolicited reply other than an error has arrived.
bool RedisConnection::Bridge::no_unsolicited_reply(bool in_buffer) {
    const redisReader& reader = *context_->c.reader;
    char first = '-';
    if (reader.len > reader.pos) {
        first = reader.buf[reader.pos];
    } else if (!in_buffer && ::recv(context_->c.fd, &first, 1, MSG_PEEK | MSG_DONTWAIT) != 1) {
        first = '-';  // nothing, or the end
    }
    if (first == '-') return true;
    broken("Redis sent a reply without a request");
    return false;
}

void RedisConnection::Bridge::on_reply(redisAsyncContext* context, void* reply, void*) {
    auto* const self = static_cast<Bridge*>(context->data);
    if (self == nullptr || reply == nullptr) return;  // on_broken() covers all commands
    --self->outstanding_;
    ++self->replies_;
    if (self->listener_ != nullptr) self->listener_->on_reply(*static_cast<const redisReply*>(reply));
    const bool open = self->listener_ != nullptr && self->context_ != nullptr;
    if (open && self->outstanding_ == 0 && !self->subscribed_) self->no_unsolicited_reply(true);
}

void RedisConnection::Bridge::on_channel(redisAsyncContext* context, void* reply, void*) {
    auto* const self = static_cast<Bridge*>(context->data);
    if (self == nullptr || reply == nullptr || self->listener_ == nullptr) return;
    ++self->replies_;
    const auto& parsed = *static_cast<const redisReply*>(reply);
    if (parsed.type == REDIS_REPLY_ERROR) {
        self->broken(std::string(parsed.str, parsed.len));
        return;
    }
    const auto text = [&](std::size_t i) {
        if (parsed.type != REDIS_REPLY_ARRAY || parsed.elements <= i) return std::string_view();
        const redisReply& element = *parsed.element[i];
        return element.type == REDIS_REPLY_STRING ? std::string_view(element.str, element.len)
                                                  : std::string_view();
    };
    self->listener_->on_channel(text(0), text(1));
}

// Closes the connection for an error that hiredis did not detect itself.
void RedisConnection::Bridge::broken(const std::string& why) {
    Listener* const listener = std::exchange(listener_, nullptr);
    redisAsyncFree(context_);  // deferred inside a reply callback
    if (listener != nullptr) listener->on_broken(why);
}

// The context is about to be freed.
void RedisConnection::Bridge::cleaned_up() {
    const auto keep = std::move(self_);
    const std::string why = context_->c.err != 0 ? context_->c.errstr : "the connection was closed";
    context_->data = nullptr;
    context_ = nullptr;
    poll_.reset();  // before hiredis closes the socket
    if (Listener* const listener = std::exchange(listener_, nullptr); listener != nullptr)
        listener->on_broken(why);
}

Result<std::unique_ptr<RedisConnection>> RedisConnection::open(uv::Loop& loop, const RedisAddress& to,
                                                               Listener& listener) {
    auto bridge = Bridge::open(loop, to, listener);
    if (!bridge) return Error{bridge.error()};
    return std::unique_ptr<RedisConnection>(new RedisConnection(std::move(bridge.value())));
}

RedisConnection::~RedisConnection() {
    bridge_->abandon();
}

void RedisConnection::command(std::string_view formatted) {
    bridge_->command(formatted, &Bridge::on_reply);
}

void RedisConnection::channel_command(std::string_view formatted) {
    bridge_->command(formatted, &Bridge::on_channel);
}

void RedisConnection::read_now() {
    bridge_->read_some();
}

std::uint64_t RedisConnection::writes() const {
    return bridge_->writes();
}

}  // namespace outrider::idempotency
