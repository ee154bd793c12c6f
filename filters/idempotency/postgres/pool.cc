#include "filters/idempotency/postgres/pool.h"

#include <mutex>
#include <optional>
#include <utility>

namespace outrider::idempotency::postgres {

// Carries tasks from the pool's thread to a client, which may be gone with its loop.
struct Pool::Mailbox : std::enable_shared_from_this<Mailbox> {
    void post(std::function<void()> task) {
        const std::lock_guard lock(mutex);
        if (loop == nullptr) return;
        loop->post([self = shared_from_this(), run = std::move(task)] {
            if (self->loop != nullptr) run();
        });
    }
    void post_connect_result(bool connected) {
        post([this, connected] { on_connect(connected); });
    }

    std::mutex mutex;
    uv::Loop* loop = nullptr;  // null: the client is gone
    std::function<void(bool)> on_connect;
};

// One connection with its clients. Only the pool's thread uses it.
class Pool::Shared final : private Connection::Listener {
  public:
    explicit Shared(Pool& pool) : pool_(pool), connection_(pool.loop_, pool.state_.settings, *this) {}

    void add(const std::shared_ptr<Mailbox>& client) {
        std::erase_if(clients_, [](const auto& other) { return other.use_count() == 1; });
        clients_.push_back(client);
        if (connected_.has_value()) client->post_connect_result(*connected_);
    }
    void submit(Statement statement, std::function<void(Reply)> done) {
        const std::optional<Problem> refusal = connection_.refusal();
        if (!refusal) return connection_.submit(std::move(statement), std::move(done));
        on_problem(*refusal);
        done(Failure{*refusal, false});
    }

  private:
    void tell_clients(bool connected) {
        connected_ = connected;
        for (const auto& client : clients_)
            client->post_connect_result(connected);
    }
    void on_connected() override { tell_clients(true); }
    void on_connect_failed() override { tell_clients(false); }
    void on_committed() override { pool_.state_.succeeded(false); }
    void on_problem(const Problem& problem) override {
        pool_.state_.problems.on_problem(problem, pool_.loop_.now());
    }

    Pool& pool_;
    std::vector<std::shared_ptr<Mailbox>> clients_;
    std::optional<bool> connected_;  // unset during the first attempt
    Connection connection_;
};

Pool::Pool(StoreState& state)
    : state_(state), connections_(state.settings.max_connections - 1), thread_([this] {
          loop_.run();
          connections_.clear();
      }) {}

Pool::~Pool() {
    loop_.stop();
    thread_.join();
}

Pool::Client::Client(Pool& pool, uv::Loop& loop, std::function<void(bool)> on_connect)
    : pool_(pool), index_(pool.clients_++ % pool.connections_.size()), mailbox_(std::make_shared<Mailbox>()) {
    mailbox_->loop = &loop;
    mailbox_->on_connect = std::move(on_connect);
    pool.loop_.post([&pool, index = index_, mailbox = mailbox_] {
        std::unique_ptr<Shared>& connection = pool.connections_[index];
        if (connection == nullptr) connection = std::make_unique<Shared>(pool);
        connection->add(mailbox);
    });
}

Pool::Client::~Client() {
    const std::lock_guard lock(mailbox_->mutex);
    mailbox_->loop = nullptr;
}

void Pool::Client::submit(Statement statement, std::function<void(const Reply&)> done) {
    // A std::function must be copyable, and rows are not.
    auto hand_back = [mailbox = mailbox_, reply_to = std::move(done)](Reply reply) mutable {
        mailbox->post(
            [run = std::move(reply_to), kept = std::make_shared<Reply>(std::move(reply))] { run(*kept); });
    };
    pool_.loop_.post(
        [&pool = pool_, index = index_, sent = std::move(statement), then = std::move(hand_back)]() mutable {
            pool.connections_[index]->submit(std::move(sent), std::move(then));
        });
}

}  // namespace outrider::idempotency::postgres
