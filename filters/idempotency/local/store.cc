#include "filters/idempotency/local/store.h"

#include <algorithm>
#include <filesystem>
#include <iterator>
#include <system_error>
#include <utility>

#include "base/bytes.h"
#include "base/log.h"
#include "base/process_limits.h"
#include "base/task_thread.h"
#include "base/uv/acceptor.h"
#include "filters/idempotency/local/client.h"

namespace outrider::idempotency {
namespace {

// The engine reads the wall clock at least this often, since the clock may be set at any time.
constexpr Duration kSleepMax = std::chrono::seconds(1);

// Like df(1), this leaves out the blocks that are reserved for root.
void describe_volume(const std::string& directory, StoreStatus& status) {
    std::error_code error;
    const std::filesystem::space_info space = std::filesystem::space(directory, error);
    if (error) return;
    status.volume_bytes = space.capacity - space.free;
    status.volume_bytes_max = status.volume_bytes + space.available;
}

std::optional<std::uint64_t> free_bytes_of(const std::string& directory) {
    std::error_code error;
    const std::filesystem::space_info space = std::filesystem::space(directory, error);
    if (error || space.capacity == 0) return std::nullopt;
    return space.available;
}

}  // namespace

// ---- The main thread --------------------------------------------------------------------------------------

Result<std::unique_ptr<LocalStore>> LocalStore::open(const config::StoreSettings& settings, uv::Loop& main,
                                                     const Options& options) {
    const Instant begin = uv::read_clock();
    const auto writer = settings.kind == config::StoreKind::kLog ? std::make_shared<TaskThread>() : nullptr;
    const auto in_background = [writer](std::function<void()> task) { writer->submit(std::move(task)); };
    const auto free_bytes = [path = settings.path] { return free_bytes_of(path); };
    auto engine = LocalEngine::open(settings, {.files = options.files,
                                               .clock = uv::read_clock,
                                               .wall = uv::read_wall_clock,
                                               .secret = uv::random_seed(),
                                               .lock_timeout = options.lock_timeout,
                                               .delay = [](Duration d) { std::this_thread::sleep_for(d); },
                                               .metrics = options.metrics,
                                               .memory_limit = memory_limit(),
                                               .memory_in_use = memory_in_use(),
                                               .free_bytes = free_bytes,
                                               .in_background = in_background});
    if (!engine) return engine.error();

    if (const LocalLog* log = (*engine)->log()) {
        const StoreStatus status = (*engine)->status();
        log_info("store {}: {} from {} in {} read in {} ms", settings.name,
                 count_of(status.in_flight + status.done + status.unknown.value_or(0), "key"),
                 count_of(log->recovery().records, "record"), settings.path,
                 millis_of(uv::read_clock() - begin));
    }
    return std::unique_ptr<LocalStore>(new LocalStore(std::move(*engine), settings, main));
}

LocalStore::LocalStore(std::unique_ptr<LocalEngine> engine, const config::StoreSettings& settings,
                       uv::Loop& main)
    : engine_(std::move(engine)),
      directory_(settings.path),
      commands_max_(settings.max_waiting + kCommandsMax),
      main_(main),
      thread_([this] { run(); }) {}

LocalStore::~LocalStore() {
    {
        const std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    wake_.notify_one();
    thread_.join();
}

void LocalStore::inspect(const Digest& key, std::function<void(Result<KeyView>)> done) {
    submit([this, key, done = std::move(done)](LocalEngine& engine, std::vector<Reply>&) {
        main_.post([done, view = engine.inspect(key)] { done(view); });
    });
}

void LocalStore::list(const KeyQuery& query, std::function<void(Result<KeyPage>)> done) {
    submit([this, query, done = std::move(done)](LocalEngine& engine, std::vector<Reply>&) {
        main_.post([done, page = engine.list(query)]() mutable { done(std::move(page)); });
    });
}

void LocalStore::resolve(const Digest& key, const Resolution& resolution,
                         std::function<void(Result<Resolved>)> done) {
    submit([this, key, resolution, done = std::move(done)](LocalEngine& engine, std::vector<Reply>& replies) {
        main_.post([done, resolved = engine.resolve(key, resolution, replies)] { done(resolved); });
    });
}

void LocalStore::status(std::function<void(StoreStatus)> done) {
    submit([this, done = std::move(done)](LocalEngine& engine, std::vector<Reply>&) {
        StoreStatus found = engine.status();
        if (engine.log() != nullptr) describe_volume(directory_, found);
        main_.post([done, found] { done(found); });
    });
}

// ---- Any thread -------------------------------------------------------------------------------------------

std::unique_ptr<StoreClient> LocalStore::connect(uv::Loop& loop, const StoreMetrics& metrics) {
    auto handle = std::make_shared<ClientHandle>();
    handle->loop = &loop;
    {
        const std::lock_guard lock(mutex_);
        ++last_client_;
        handle->id = last_client_;
        clients_.emplace(handle->id, handle);
    }
    return std::make_unique<LocalClient>(*this, std::move(handle), loop, metrics);
}

void LocalStore::enqueue(std::vector<Command>& commands) {
    std::unique_lock lock(mutex_);
    if (queue_.empty()) {
        queue_.swap(commands);
    } else {
        std::move(commands.begin(), commands.end(), std::back_inserter(queue_));
    }
    wake_if_idle(lock);
    commands.clear();
}

void LocalStore::submit(AdminTask task) {
    std::unique_lock lock(mutex_);
    tasks_.push_back(std::move(task));
    wake_if_idle(lock);
}

void LocalStore::wake_if_idle(std::unique_lock<std::mutex>& lock) {
    const bool wake = std::exchange(idle_, false);
    lock.unlock();
    if (wake) wake_.notify_one();
}

// ---- The store's thread -----------------------------------------------------------------------------------

void LocalStore::run() {
    std::vector<Command> commands;
    std::vector<AdminTask> tasks;
    std::vector<Reply> replies;
    std::vector<std::uint32_t> closed;
    while (wait_for_work(commands, tasks)) {
        for (const Command& command : commands) {
            if (std::holds_alternative<ClientGone>(command.what)) closed.push_back(command.ticket.client);
        }

        std::size_t taken = 0;
        do {
            const std::size_t before = taken;
            taken += engine_->round(std::span(commands).subspan(taken), replies);
            commit_delay_.finished(taken - before, engine_->waited_for_disk());
            for (const AdminTask& task : tasks)
                task(*engine_, replies);
            tasks.clear();
            dispatch_replies(replies);
            engine_->maintain();
            memory_bytes_.store(engine_->memory_bytes(), std::memory_order_relaxed);
        } while (taken < commands.size());

        commands.clear();
        forget_closed(std::exchange(closed, {}));
    }
    engine_->finish();
}

bool LocalStore::wait_for_work(std::vector<Command>& commands, std::vector<AdminTask>& tasks) {
    const std::optional<Instant> due = engine_->next_due();
    std::unique_lock lock(mutex_);
    const auto ready = [this] { return stopping_ || !queue_.empty() || !tasks_.empty(); };
    if (!ready()) {
        const Instant now = uv::read_clock();
        idle_ = true;
        // An overdue time skips the wait; subtracting from Instant::min() would overflow.
        if (!due || *due > now)
            wake_.wait_for(lock, due ? std::min(*due - now, kSleepMax) : kSleepMax, ready);
        idle_ = false;
    }

    yield_for_more_commands(lock);
    commands.swap(queue_);
    tasks.swap(tasks_);
    return !stopping_ || !commands.empty() || !tasks.empty();
}

void LocalStore::yield_for_more_commands(std::unique_lock<std::mutex>& lock) {
    bool yield = commit_delay_.begins() && !stopping_;
    while (yield) {
        const std::size_t before = queue_.size();
        const Instant begin = uv::read_clock();
        lock.unlock();
        std::this_thread::yield();
        lock.lock();
        yield = commit_delay_.yielded(queue_.size() - before, uv::read_clock() - begin);
    }
}

void LocalStore::dispatch_replies(std::vector<Reply>& replies) {
    if (replies.empty()) return;
    for (Reply& reply : replies)
        replies_by_client_[reply.ticket.client].push_back(std::move(reply));
    replies.clear();

    std::vector<std::pair<std::shared_ptr<ClientHandle>, std::vector<Reply>>> out;
    {
        const std::lock_guard lock(mutex_);
        for (auto& [id, list] : replies_by_client_) {
            const auto client = clients_.find(id);
            if (client != clients_.end() && !list.empty()) out.emplace_back(client->second, std::move(list));
        }
    }
    replies_by_client_.clear();

    for (auto& [handle, list] : out)
        post(handle, std::move(list));
}

void LocalStore::post(const std::shared_ptr<ClientHandle>& handle, std::vector<Reply> replies) {
    const std::lock_guard lock(handle->mutex);
    if (handle->loop == nullptr) return;
    handle->loop->post([handle, replies = std::move(replies)] {
        if (handle->client != nullptr) handle->client->deliver(replies);
    });
}

void LocalStore::forget_closed(const std::vector<std::uint32_t>& ids) {
    if (ids.empty()) return;
    const std::lock_guard lock(mutex_);
    for (const std::uint32_t id : ids)
        clients_.erase(id);
}

}  // namespace outrider::idempotency
