#include "filters/idempotency/redis_store.h"

#include <list>
#include <optional>

#include "base/check.h"
#include "filters/idempotency/redis_client.h"
#include "filters/idempotency/redis_sentinels.h"

namespace outrider::idempotency {
namespace {

// An operator's query. It waits at most connect_timeout for the connection, which is opened on demand.
class AdminQuery {
  public:
    virtual ~AdminQuery() = default;
    virtual void write(const RedisScripts& scripts, std::string& out, ScriptBy by) const = 0;
    virtual RedisError read(const redisReply& reply) = 0;  // completes, except on NOSCRIPT
    virtual void fail(const std::string& why) = 0;
};

// A query that `Write` encodes and whose reply `Read` parses.
template <typename T, auto Read, auto Write>
class ScriptQuery final : public AdminQuery {
  public:
    ScriptQuery(const Digest& key, std::function<void(Result<T>)> done) : key_(key), done_(std::move(done)) {}
    void write(const RedisScripts& scripts, std::string& out, ScriptBy by) const override {
        (scripts.*Write)(out, key_, by);
    }
    RedisError read(const redisReply& reply) override {
        auto read = Read(reply);
        if (const auto* failure = std::get_if<RedisFailure>(&read)) {
            if (failure->kind != RedisError::kNoScript)
                done_(Error{describe_redis_error(failure->kind, "the store's url", failure->error)});
            return failure->kind;
        }
        done_(std::move(*std::get_if<T>(&read)));
        return RedisError::kNone;
    }
    void fail(const std::string& why) override { done_(Error{why}); }

  private:
    Digest key_;
    std::function<void(Result<T>)> done_;
};
using InspectQuery = ScriptQuery<KeyView, read_inspect, &RedisScripts::inspect>;
using ForgetQuery = ScriptQuery<Forgotten, read_forget, &RedisScripts::forget>;

class StatusQuery final : public AdminQuery {
  public:
    StatusQuery(const RedisShared& shared, std::function<void(StoreStatus)> done)
        : shared_(shared), done_(std::move(done)) {}
    void write(const RedisScripts&, std::string& out, ScriptBy) const override {
        out.clear();
        RedisCommand(out, 1).word("PING");
    }
    RedisError read(const redisReply& reply) override {
        const auto error = error_of(reply);
        finish(error ? describe_redis_error(error->kind, "the store's url", error->error)
                     : shared_.error_log.problem());
        return error ? error->kind : RedisError::kNone;
    }
    void fail(const std::string& why) override { finish(why); }

  private:
    void finish(const std::string& problem) {
        StoreStatus status;
        status.kind = "redis";
        status.ok = problem.empty();
        status.problem = problem;
        status.waiting = shared_.waiting;
        status.clients = shared_.clients;
        status.connected = shared_.connected;
        done_(std::move(status));
    }
    const RedisShared& shared_;
    std::function<void(StoreStatus)> done_;
};

class RedisStore final : public Store, private RedisLink::Listener, private Timer {
  public:
    RedisStore(const config::StoreSettings& settings, uv::Loop& main, const StoreMetrics& metrics)
        : main_(main), shared_(std::make_shared<RedisShared>(settings)), metrics_(metrics) {
        require(settings.kind == config::StoreKind::kRedis, "a Redis store needs settings of kind redis");
        if (settings.url.sentinel) sentinels_.emplace(main, shared_->settings, shared_->master);
    }

    std::unique_ptr<StoreClient> connect(uv::Loop& loop, const StoreMetrics& metrics) override {
        return std::make_unique<RedisClient>(loop, shared_, metrics);
    }
    bool settled(unsigned clients) const override { return shared_->tried >= clients; }
    void inspect(const Digest& key, std::function<void(Result<KeyView>)> done) override {
        submit(std::make_unique<InspectQuery>(key, std::move(done)));
    }
    void forget(const Digest& key, std::function<void(Result<Forgotten>)> done) override {
        submit(std::make_unique<ForgetQuery>(key, std::move(done)));
    }
    void status(std::function<void(StoreStatus)> done) override {
        submit(std::make_unique<StatusQuery>(*shared_, std::move(done)));
    }

  private:
    static constexpr std::size_t kPendingMax = 1000;

    struct Pending {
        std::unique_ptr<AdminQuery> query;
        Instant until{};
    };
    class Call;

    void submit(std::unique_ptr<AdminQuery> query) {
        if (link_ == nullptr) {
            RedisLink::Listener& self = *this;
            link_ = std::make_unique<RedisLink>(main_, shared_->settings, shared_->master, shared_->error_log,
                                                self, RedisLink::Use::kCommands);
        }
        const bool full = pending_.size() >= kPendingMax;
        pending_.push_back(
            {std::move(query), full ? main_.now() : main_.now() + shared_->settings.connect_timeout});
        // The callback must not run from within this call.
        main_.schedule(*this, Duration(0));
    }
    void on_link_up() override { main_.schedule(*this, Duration(0)); }
    void on_timeout(Instant now) override;
    bool send(std::unique_ptr<AdminQuery>& query, ScriptBy by);
    void fail(AdminQuery& query) {
        if (metrics_.errors != nullptr) metrics_.errors->add();
        const std::string problem = shared_->error_log.problem();
        query.fail(problem.empty() ? "Redis did not respond in time" : problem);
    }

    uv::Loop& main_;
    std::shared_ptr<RedisShared> shared_;
    StoreMetrics metrics_;
    std::optional<RedisSentinels> sentinels_;
    std::list<Pending> pending_;
    std::string command_;
    std::unique_ptr<RedisLink> link_;  // last: outstanding calls die first
};

class RedisStore::Call final : public RedisCall {
  public:
    Call(RedisStore& store, std::unique_ptr<AdminQuery> query, ScriptBy by)
        : store_(store), query_(std::move(query)), by_(by) {}
    void on_reply(std::unique_ptr<RedisCall>, const redisReply& reply) override {
        if (query_ == nullptr) return;
        const RedisError kind = query_->read(reply);
        if (kind == RedisError::kNoScript) {
            if (by_ == ScriptBy::kText || !store_.send(query_, ScriptBy::kText)) store_.fail(*query_);
            return;
        }
        if (kind != RedisError::kNone) store_.link_->on_error(kind, text_of(reply));
    }
    void on_timeout() override {
        store_.fail(*query_);
        query_.reset();
    }
    void on_lost(std::unique_ptr<RedisCall>) override {
        if (query_ != nullptr) store_.fail(*query_);
    }
    std::unique_ptr<AdminQuery> back() { return std::move(query_); }

  private:
    RedisStore& store_;
    std::unique_ptr<AdminQuery> query_;
    ScriptBy by_;
};

bool RedisStore::send(std::unique_ptr<AdminQuery>& query, ScriptBy by) {
    query->write(shared_->scripts, command_, by);
    std::unique_ptr<RedisCall> call = std::make_unique<Call>(*this, std::move(query), by);
    if (link_->submit(call, command_)) return true;
    query = static_cast<Call*>(call.get())->back();
    return false;
}

void RedisStore::on_timeout(Instant now) {
    std::list<Pending> pending;
    pending.swap(pending_);
    Instant next = Instant::max();
    while (!pending.empty()) {
        Pending& first = pending.front();
        if (link_->ready() && send(first.query, ScriptBy::kSha)) {
            pending.pop_front();
        } else if (first.until <= now) {
            const Pending over = std::move(first);
            pending.pop_front();
            fail(*over.query);
        } else {
            next = std::min(next, first.until);
            pending_.splice(pending_.end(), pending, pending.begin());
        }
    }
    if (!pending_.empty() && !scheduled()) main_.schedule(*this, next - now);
}

}  // namespace

std::unique_ptr<Store> make_redis_store(const config::StoreSettings& settings, uv::Loop& main,
                                        const StoreMetrics& metrics) {
    return std::make_unique<RedisStore>(settings, main, metrics);
}

}  // namespace outrider::idempotency
