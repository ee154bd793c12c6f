#include "filters/idempotency/postgres/pool.h"

#include <optional>
#include <utility>

namespace outrider::idempotency::postgres {

// One connection with its clients. Only the pool's thread uses it.
class Pool::SharedConnection final : private Connection::Listener {
  public:
    explicit SharedConnection(Pool& pool)
        : pool_(pool), connection_(pool.loop_, pool.state_.settings, pool.state_.password, *this) {}

    void add(const std::function<void(bool)>& on_connect) {
        clients_.push_back(on_connect);
        if (connected_.has_value()) on_connect(*connected_);
    }
    void submit(Statement statement, std::function<void(Reply)> done) {
        const std::optional<Problem> refusal = connection_.refusal();
        if (!refusal) {
            connection_.submit(std::move(statement), std::move(done));
            return;
        }
        on_problem(*refusal);
        done(Failure{.problem = *refusal, .in_doubt = false});
    }

  private:
    void tell_clients(bool connected) {
        connected_ = connected;
        for (const auto& on_connect : clients_)
            on_connect(connected);
    }
    void on_connected() override { tell_clients(true); }
    void on_connect_failed() override { tell_clients(false); }
    void on_committed() override { pool_.state_.succeeded(/*stored_new_key=*/false); }
    void on_problem(const Problem& problem) override {
        pool_.state_.problems.on_problem(problem, pool_.loop_.now());
    }

    Pool& pool_;
    std::vector<std::function<void(bool)>> clients_;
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

std::size_t Pool::add_client(std::function<void(bool)> on_connect) {
    const std::size_t index = clients_.fetch_add(1) % connections_.size();
    loop_.post([this, index, client = std::move(on_connect)] {
        if (connections_[index] == nullptr) connections_[index] = std::make_unique<SharedConnection>(*this);
        connections_[index]->add(client);
    });
    return index;
}

void Pool::submit(std::size_t connection, Statement statement, std::function<void(Reply)> done) {
    loop_.post([this, connection, sent = std::move(statement), reply_to = std::move(done)]() mutable {
        connections_[connection]->submit(std::move(sent), std::move(reply_to));
    });
}

}  // namespace outrider::idempotency::postgres
