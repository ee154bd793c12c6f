#include "filters/idempotency/stores/redis/connection.h"

#include <utility>

#include "base/check.h"
#include "base/uv/tcp_stream.h"
#include "filters/idempotency/stores/redis/scripts.h"

namespace outrider::idempotency {

namespace {

// Counts the array's elements against the limit of the whole reply, and returns whether they fit. The count
// is kept in the `integer` of the reply's outermost array, which hiredis does not use.
bool admit_array(const redisReadTask& task, std::size_t elements) {
    constexpr std::size_t kElementsMax = std::size_t{1} << 20;
    constexpr int kDepthMax = 8;
    int depth = 1;
    const redisReadTask* outermost = &task;
    for (; outermost->parent != nullptr; outermost = outermost->parent)
        ++depth;
    if (depth > kDepthMax || elements > kElementsMax) return false;
    if (depth == 1) return true;

    redisReply& reply = *static_cast<redisReply*>(outermost->obj);
    reply.integer += static_cast<long long>(elements);
    return reply.elements + static_cast<std::size_t>(reply.integer) <= kElementsMax;
}

}  // namespace

RedisReader make_redis_reader() {
    RedisReader reader(redisReaderCreate(), redisReaderFree);
    require(reader != nullptr, "memory for a Redis connection");

    static const redisReplyObjectFunctions plain = *reader->fn;
    static redisReplyObjectFunctions bounded = [] {
        redisReplyObjectFunctions functions = plain;
        // The type of `elements` depends on the version of hiredis.
        functions.createArray = [](const redisReadTask* task, auto elements) -> void* {
            const bool allowed = admit_array(*task, static_cast<std::size_t>(elements));
            return allowed ? plain.createArray(task, elements) : nullptr;
        };
        return functions;
    }();
    reader->fn = &bounded;
    return reader;
}

// The stream outlives its connection until libuv has closed the socket.
class RedisConnection::Stream final : public uv::TcpStream,
                                      private uv::TurnEnd,
                                      private uv::DeferredDeletable {
  public:
    Stream(uv::Loop& on, Listener& listener, bool plain)
        : TcpStream(on), listener_(&listener), plaintext_(plain) {}

    void command(std::string_view formatted) {
        ++outstanding_;
        append(formatted);
    }
    void channel_command(std::string_view formatted) {
        subscribed_ = true;
        append(formatted);
    }
    void abandon() {
        listener_ = nullptr;
        close();
    }
    std::uint64_t writes() const { return writes_; }

  private:
    void append(std::string_view formatted) {
        output_.append(formatted);
        loop().add_turn_end(*this);
    }
    void dispatch(RedisReply reply);
    void report_broken(const std::string& why) {
        Listener* const listener = std::exchange(listener_, nullptr);
        if (listener != nullptr) listener->on_broken(why);
    }

    // If a plain-text connection closes before its first reply, the port may expect TLS. A TLS port closes
    // the connection without a reply when it receives a command in plain text.
    void report_closed(const std::string& why) {
        const bool may_need_tls = plaintext_ && outstanding_ != 0 && !replied_;
        report_broken(may_need_tls ? why + "; if the port uses TLS, begin the url with rediss" : why);
    }

    void on_turn_end() override;
    void on_connected() override {
        keep_alive();
        start_reading();
        if (listener_ != nullptr) listener_->on_connected();
    }
    void on_read(std::string_view data) override;
    void on_eof() override { report_closed("the server closed the connection"); }
    void on_error(int error) override {
        const tls::Failure failure = tls_failure();
        if (failure) {
            report_broken(std::string("TLS failed: ") + failure.reason);
            return;
        }
        report_closed(uv::error_text(error));
    }
    void on_closed() override { loop().defer_delete(*this); }

    Listener* listener_;  // null once broken or abandoned
    const bool plaintext_;
    const RedisReader reader_ = make_redis_reader();
    std::string output_;
    std::size_t unparsed_bytes_ = 0;  // bytes since the last reply
    std::uint64_t outstanding_ = 0;
    std::uint64_t writes_ = 0;
    bool subscribed_ = false;
    bool replied_ = false;
};

void RedisConnection::Stream::on_turn_end() {
    ++writes_;
    write_stable(output_);
    loop().flush();
    output_.clear();
    // Shrink the buffer, so that one large response does not hold its memory for the life of the connection.
    if (output_.capacity() > uv::Loop::kReadBuffer) output_.shrink_to_fit();
}

void RedisConnection::Stream::on_read(std::string_view data) {
    replied_ = true;
    unparsed_bytes_ += data.size();
    if (unparsed_bytes_ > kReplyBytesMax) {
        report_broken("a reply is larger than 32 MiB");
        return;
    }

    // If redisReaderFeed() fails, redisReaderGetReply() below reports the error.
    redisReaderFeed(reader_.get(), data.data(), data.size());
    while (listener_ != nullptr) {
        void* reply = nullptr;
        if (redisReaderGetReply(reader_.get(), &reply) != REDIS_OK) {
            report_broken(reader_->errstr);
            return;
        }
        if (reply == nullptr) return;
        unparsed_bytes_ = 0;
        dispatch(RedisReply(static_cast<redisReply*>(reply)));
    }
}

void RedisConnection::Stream::dispatch(RedisReply reply) {
    if (outstanding_ != 0) {
        --outstanding_;
        listener_->on_reply(std::move(reply));
        return;
    }

    if (reply->type == REDIS_REPLY_ERROR) {
        report_broken(std::string(text_of(*reply)));
        return;
    }
    if (!subscribed_ || reply->type != REDIS_REPLY_ARRAY || reply->elements < 2) {
        report_broken("Redis sent a reply without a request");
        return;
    }
    listener_->on_channel(text_of(*reply->element[0]), text_of(*reply->element[1]));
}

Result<std::unique_ptr<RedisConnection>> RedisConnection::open(uv::Loop& loop, const uv::SocketAddress& to,
                                                               const tls::Options& tls, Listener& listener) {
    std::unique_ptr<RedisConnection> connection(
        new RedisConnection(new Stream(loop, listener, tls.mode == tls::Mode::kOff)));
    if (const int error = connection->stream_->connect(to); error != 0) return Error{uv::error_text(error)};
    connection->stream_->secure(tls);
    return connection;
}

// A Redis without TLS mistakes the TLS handshake for the start of a command, and waits for the rest of it.
std::string RedisConnection::timeout_hint(bool uses_tls) {
    return uses_tls ? "; if the port has no TLS, begin the url with redis, not rediss" : "";
}

RedisConnection::~RedisConnection() {
    stream_->abandon();
}

void RedisConnection::command(std::string_view formatted) {
    stream_->command(formatted);
}

void RedisConnection::channel_command(std::string_view formatted) {
    stream_->channel_command(formatted);
}

std::uint64_t RedisConnection::writes() const {
    return stream_->writes();
}

}  // namespace outrider::idempotency
