#include "filters/idempotency/redis/store.h"

#include <atomic>
#include <ctime>
#include <functional>
#include <list>
#include <optional>
#include <utility>

#include <fmt/chrono.h>

#include "base/check.h"
#include "base/log.h"
#include "base/tls/context.h"
#include "base/uv/identity_files.h"
#include "filters/idempotency/redis/backend.h"
#include "filters/idempotency/redis/info.h"
#include "filters/idempotency/redis/sentinels.h"
#include "filters/idempotency/shared/client.h"

namespace outrider::idempotency {
namespace {

// An operator's query. It waits at most connect_timeout for the connection, which is opened on demand.
class AdminQuery {
  public:
    virtual ~AdminQuery() = default;
    virtual void write(const RedisScripts& scripts, std::string& out, ScriptBy by) const = 0;
    virtual RedisError read(const redisReply& reply) = 0;  // completes, except on NOSCRIPT
    virtual void fail(const std::string& why) = 0;
    virtual bool needs_replicas(const redisReply& /*reply*/) const { return false; }
};

// A query that is one script, whose reply `Read` parses.
template <typename T, auto Read>
class ScriptQuery : public AdminQuery {
  public:
    using Write = std::function<void(const RedisScripts&, std::string& out, ScriptBy)>;

    ScriptQuery(std::function<void(Result<T>)> done, Write encode)
        : write_(std::move(encode)), done_(std::move(done)) {}
    void write(const RedisScripts& scripts, std::string& out, ScriptBy by) const override {
        write_(scripts, out, by);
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
    Write write_;
    std::function<void(Result<T>)> done_;
};
using InspectQuery = ScriptQuery<KeyView, read_inspect>;
using ListQuery = ScriptQuery<KeyPage, read_list>;
using ResolveQuery = ScriptQuery<Resolved, read_resolve>;
using CountQuery = ScriptQuery<std::uint64_t, read_count_unknown>;
using FormerQuery = ScriptQuery<FormerKeys, read_find_former>;

// If a fail-over lost this resolution, the key would be unknown again, and kReexecute would repeat its
// request.
class ResolveExecutedQuery final : public ResolveQuery {
  public:
    using ResolveQuery::ResolveQuery;
    bool needs_replicas(const redisReply& reply) const override { return text_of(reply) == "resolved"; }
};

class StatusQuery final : public AdminQuery {
  public:
    StatusQuery(RedisShared& shared, std::function<void(StoreStatus)> done)
        : shared_(shared), done_(std::move(done)) {}
    void write(const RedisScripts&, std::string& out, ScriptBy) const override {
        out.clear();
        RedisCommand(out, 1).word("INFO");
    }
    RedisError read(const redisReply& reply) override {
        // A Redis that forbids INFO, or has renamed it, works all the same.
        const auto error = error_of(reply);
        if (error && error->kind != RedisError::kNotPermitted && error->kind != RedisError::kOther) {
            finish(describe_redis_error(error->kind, "the store's url", error->error));
            return error->kind;
        }
        const RedisInfo info = read_redis_info(text_of(reply));
        StoreStatus status;
        status.memory_bytes = info.memory_bytes;
        status.memory_bytes_max = info.memory_bytes_max;
        status.risks = redis_risks(info, shared_.settings);
        shared_.error_log.on_risks(status.risks);
        finish(shared_.error_log.problem(), std::move(status));
        return RedisError::kNone;
    }
    void fail(const std::string& why) override { finish(why); }

  private:
    void finish(const std::string& problem, StoreStatus status = {}) {
        status.kind = "redis";
        status.ok = problem.empty();
        status.problem = problem;
        status.waiting = shared_.waiting;
        status.clients = shared_.clients;
        status.connected = shared_.connected;
        done_(std::move(status));
    }
    RedisShared& shared_;
    std::function<void(StoreStatus)> done_;
};

// Joins the state of the server and the count of unknown keys, which arrive in any order.
class StatusParts {
  public:
    explicit StatusParts(std::function<void(StoreStatus)> done) : done_(std::move(done)) {}

    void add_server(StoreStatus status) {
        status_ = std::move(status);
        part_done();
    }
    void add_count(const Result<std::uint64_t>& count) {
        if (count) unknown_ = count.value();
        part_done();
    }

  private:
    void part_done() {
        if (--missing_ != 0) return;
        status_.unknown = unknown_;
        done_(std::move(status_));
    }

    std::function<void(StoreStatus)> done_;
    StoreStatus status_;
    std::optional<std::uint64_t> unknown_;
    int missing_ = 2;
};

class RedisStore final : public Store, private RedisLink::Listener, private Timer {
  public:
    RedisStore(const config::StoreSettings& settings, uv::Loop& main, const StoreMetrics& metrics)
        : main_(main), shared_(std::make_shared<RedisShared>(settings)), metrics_(metrics) {
        require(settings.kind == config::StoreKind::kRedis, "a Redis store needs settings of kind redis");
        if (!settings.ca.empty()) {
            roots_.emplace(main, "store " + settings.name);
            roots_->follow(tls::Files{.certificate = {}, .key = {}, .ca = settings.ca});
            shared_->master.set_roots(roots_->identity());
        } else if (settings.url.tls) {
            tls::Context::system();  // spares workers the disk read
        }
        if (settings.url.sentinel) sentinels_.emplace(main, shared_->settings, shared_->master);
        find_former_keys();
    }

    std::unique_ptr<StoreClient> connect(uv::Loop& loop, const StoreMetrics& metrics) override {
        const auto make_backend = [&](Backend::Listener& listener) {
            return std::make_unique<RedisBackend>(loop, *shared_, listener);
        };
        return std::make_unique<SharedClient>(loop, shared_->settings, shared_, metrics, make_backend);
    }
    bool settled(unsigned clients) const override {
        return shared_->tried >= clients && (starting_steps_ == 0 || shared_->connected == 0);
    }
    std::uint64_t backlog() const override { return shared_->backlog; }
    void inspect(const Digest& key, std::function<void(Result<KeyView>)> done) override {
        submit(std::make_unique<InspectQuery>(
            std::move(done), [key](const RedisScripts& scripts, std::string& out, ScriptBy by) {
                scripts.inspect(out, key, by);
            }));
    }
    void list(const KeyQuery& query, std::function<void(Result<KeyPage>)> done) override {
        submit(std::make_unique<ListQuery>(
            std::move(done), [query](const RedisScripts& scripts, std::string& out, ScriptBy by) {
                scripts.list(out, query, by);
            }));
    }
    void resolve(const Digest& key, Resolution resolution,
                 std::function<void(Result<Resolved>)> done) override {
        const auto write = [key, resolution](const RedisScripts& scripts, std::string& out, ScriptBy by) {
            scripts.resolve(out, key, resolution, by);
        };
        if (resolution == Resolution::kExecuted) {
            submit(std::make_unique<ResolveExecutedQuery>(std::move(done), write));
        } else {
            submit(std::make_unique<ResolveQuery>(std::move(done), write));
        }
    }
    void status(std::function<void(StoreStatus)> done) override {
        if (!finding_) find_former_keys();
        const auto parts = std::make_shared<StatusParts>(std::move(done));
        // The page must not hang during an outage that the workers have already reported.
        const bool down =
            shared_->clients != 0 && shared_->connected == 0 && !shared_->error_log.problem().empty();
        const auto add_server = [this, parts](StoreStatus server) {
            if (server.ok || former_.until != 0) server.problem = former_problem_;
            server.ok = server.problem.empty();
            parts->add_server(std::move(server));
        };
        submit(std::make_unique<StatusQuery>(*shared_, add_server), !down);
        submit(std::make_unique<CountQuery>([parts](const auto& count) { parts->add_count(count); },
                                            &RedisScripts::count_unknown),
               !down);
    }

  private:
    static constexpr std::size_t kPendingMax = 1000;
    // A starting sidecar waits for the search among about 100,000 names, and then serves its other routes.
    static constexpr unsigned kStartingSteps = 100;

    struct Pending {
        std::unique_ptr<AdminQuery> query;
        Instant until{};
    };
    class Call;

    void submit(std::unique_ptr<AdminQuery> query, bool await_connection = true) {
        if (link_ == nullptr) {
            RedisLink::Listener& self = *this;
            link_ = std::make_unique<RedisLink>(main_, shared_->settings, shared_->master, shared_->error_log,
                                                self, RedisLink::Use::kCommands);
        }
        const bool waits = await_connection && pending_.size() < kPendingMax;
        pending_.push_back(
            {std::move(query), waits ? main_.now() + shared_->settings.connect_timeout : main_.now()});
        // The callback must not run from within this call.
        main_.schedule(*this, Duration(0));
    }
    void on_link_up() override { main_.schedule(*this, Duration(0)); }
    void on_timeout(Instant now) override;
    bool send(std::unique_ptr<AdminQuery>& query, ScriptBy by);
    void find_former_keys();
    void on_former_keys(Result<FormerKeys> found);
    void fail(AdminQuery& query) {
        if (metrics_.errors != nullptr) metrics_.errors->add();
        const std::string problem = shared_->error_log.problem();
        query.fail(problem.empty() ? "Redis did not respond in time" : problem);
    }

    uv::Loop& main_;
    std::shared_ptr<RedisShared> shared_;
    StoreMetrics metrics_;
    std::optional<uv::IdentityFiles> roots_;
    std::optional<RedisSentinels> sentinels_;
    std::list<Pending> pending_;
    std::string command_;
    FormerKeys former_;
    std::string former_problem_;
    std::uint64_t former_connection_ = 0;  // of former_.position
    bool finding_ = false;
    std::atomic<unsigned> starting_steps_ = kStartingSteps;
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
    bool needs_replicas(const redisReply& reply) const override {
        return query_ != nullptr && query_->needs_replicas(reply);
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
    query->write(link_->scripts(), command_, by);
    std::unique_ptr<RedisCall> call = std::make_unique<Call>(*this, std::move(query), by);
    if (link_->submit(call, command_)) return true;
    query = static_cast<Call*>(call.get())->back();
    return false;
}

void RedisStore::find_former_keys() {
    finding_ = true;
    const auto write = [this](const RedisScripts& scripts, std::string& out, ScriptBy by) {
        scripts.find_former(out, former_.position, by);
    };
    submit(std::make_unique<FormerQuery>(std::bind_front(&RedisStore::on_former_keys, this), write));
}

// The steps follow each other at once until a live key is found. Then each status() takes one step, because
// the sidecars of 0.2 may still depend on this Redis.
void RedisStore::on_former_keys(Result<FormerKeys> found) {
    const bool moved = std::exchange(former_connection_, link_->connections()) != link_->connections();
    const FormerKeys before = std::exchange(former_, found ? std::move(*found) : FormerKeys{});
    finding_ = !former_.position.empty() && former_.until == 0;
    starting_steps_ = finding_ && starting_steps_ != 0 ? starting_steps_ - 1 : 0;
    former_problem_ = error_message(found);
    if (former_.position.empty()) {
        if (found && !before.position.empty()) shared_->error_log.on_recovered("the store's url");
        return;
    }
    if (moved && !before.position.empty()) former_.position = "restart";
    former_problem_ = describe_redis_error(RedisError::kFormat, "the store's url", former_.counter);
    if (finding_) return find_former_keys();
    former_problem_ += fmt::format("; the keys live at least until {:%Y-%m-%dT%H:%M:%SZ}",
                                   fmt::gmtime(static_cast<std::time_t>(former_.until)));
    if (former_.until / 60 != before.until / 60)
        log_warning("store {}: {}", shared_->settings.name, former_problem_);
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
