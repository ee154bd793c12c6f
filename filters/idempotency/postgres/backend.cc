#include "filters/idempotency/postgres/backend.h"

#include <functional>
#include <utility>
#include <variant>

#include "filters/idempotency/postgres/connection.h"
#include "filters/idempotency/postgres/functions.h"

namespace outrider::idempotency::postgres {
namespace {

class PostgresBackend final : public Backend, private Connection::Listener {
  public:
    PostgresBackend(uv::Loop& loop, std::shared_ptr<StoreState> state, Backend::Listener& listener)
        : loop_(loop),
          state_(std::move(state)),
          listener_(listener),
          connection_(loop, state_->settings, *this) {}

    bool ready() const override { return up_; }

    bool claim(const Claim& wanted, std::function<void(ClaimReply)> done) override {
        return run(call_claim(wanted), std::move(done), [this, key = wanted.request.key](const Rows& rows) {
            auto reply = read_claim(rows, key);
            if (reply && std::holds_alternative<Claimed>(*reply)) succeeded(true);
            return reply;
        });
    }
    bool renew(const Claim& held, Generation generation, Duration /*age*/,
               std::function<void(RenewReply)> done) override {
        return run(call_renew(held, generation), std::move(done), read_renew);
    }
    bool settle(const Settlement& settlement, std::function<void(SettleReply)> done) override {
        const bool released_before = settlement.again && std::holds_alternative<Released>(settlement.report);
        return run(call_settle(settlement), std::move(done),
                   [released_before](const Rows& rows) { return read_settle(rows, released_before); });
    }

  private:
    template <typename CommandReply, typename Read>
    bool run(Statement statement, std::function<void(CommandReply)> done, Read read) {
        if (const auto refusal = connection_.refusal()) {
            on_problem(*refusal);
            return false;
        }
        connection_.submit(std::move(statement), [this, read, reply_to = std::move(done)](Reply reply) {
            if (const auto* failure = std::get_if<Failure>(&reply)) {
                reply_to(CommandFailed{failure->in_doubt, failure->problem.kind == Problem::Kind::kDiskFull});
            } else if (auto known = read(std::get<Rows>(reply))) {
                reply_to(std::move(*known));
            } else {
                on_problem(
                    {"a function in PostgreSQL's schema outrider returned an unknown result; apply "
                     "`outrider schema postgres` again"});
                reply_to(CommandFailed{});
            }
        });
        return true;
    }

    void tried() {
        if (!std::exchange(tried_, true)) listener_.on_backend_tried();
    }
    // One worker's success says nothing about another worker that has no connection.
    void succeeded(bool stored_new_key) {
        if (state_->counts.connected == state_->counts.clients) state_->problems.on_success(stored_new_key);
    }

    void on_connected() override {
        if (!std::exchange(up_, true)) listener_.on_backend_up();
        tried();
        succeeded(false);
    }
    void on_connect_failed() override {
        if (std::exchange(up_, false)) listener_.on_backend_down();
        tried();
    }
    void on_committed() override { succeeded(false); }
    void on_problem(const Problem& problem) override { state_->problems.on_problem(problem, loop_.now()); }

    uv::Loop& loop_;
    std::shared_ptr<StoreState> state_;
    Backend::Listener& listener_;
    bool up_ = false;
    bool tried_ = false;
    Connection connection_;
};

}  // namespace

std::unique_ptr<Backend> make_backend(uv::Loop& loop, std::shared_ptr<StoreState> state,
                                      Backend::Listener& listener) {
    return std::make_unique<PostgresBackend>(loop, std::move(state), listener);
}

}  // namespace outrider::idempotency::postgres
