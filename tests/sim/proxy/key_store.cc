#include "tests/sim/proxy/key_store.h"

#include <algorithm>
#include <cstdint>
#include <span>
#include <utility>
#include <variant>

#include "base/check.h"
#include "base/contains.h"

namespace outrider::sim_proxy {

using namespace std::chrono_literals;

class KeyStore::Connection final : public idempotency::StoreClient {
  public:
    Connection(KeyStore& store, uv::Loop& loop, std::uint32_t id) : store_(store), loop_(loop), id_(id) {}

    void claim(idempotency::Claimant& claimant, const idempotency::KeyedRequest& request,
               const idempotency::IdempotencyPolicy& policy, Instant arrived) override {
        store_.submit({new_ticket(claimant),
                       idempotency::ClaimCommand{request, policy, {store_.world_.dice().next()}, arrived}});
    }
    void cancel_request(idempotency::Claimant& claimant) override {
        const auto slot = std::find(slots_.begin(), slots_.end(), &claimant);
        if (slot == slots_.end()) return;
        store_.submit(
            {{id_, static_cast<std::uint32_t>(slot - slots_.begin())}, idempotency::CancelCommand{}});
    }
    void settle(idempotency::Claimant& claimant, const idempotency::Digest& key,
                const idempotency::Owner& owner, idempotency::Report report) override {
        store_.submit({new_ticket(claimant), idempotency::SettleCommand{key, owner, std::move(report)}});
    }
    // The simulator does not use content-based deduplication.
    bool invalidate(const idempotency::Digest&, std::function<void(bool)>) override { return false; }
    void close() override { closed_ = true; }

    void post(idempotency::Reply reply) {
        loop_.post([this, posted = std::move(reply)] {
            if (!closed_) deliver(posted);
        });
    }

  private:
    idempotency::Ticket new_ticket(idempotency::Claimant& claimant) {
        require(!contains(slots_, &claimant), "a claimant must have at most one command outstanding");
        slots_.push_back(&claimant);
        return {id_, static_cast<std::uint32_t>(slots_.size() - 1)};
    }

    void deliver(const idempotency::Reply& reply) {
        idempotency::Claimant* const claimant = std::exchange(slots_[reply.ticket.slot], nullptr);
        require(claimant != nullptr, "a command must get exactly one reply");
        if (const auto* result = std::get_if<idempotency::ClaimResult>(&reply.what)) {
            claimant->waited = reply.waited;
            claimant->on_claim_result(*result);
        } else {
            const auto& settled = std::get<idempotency::SettledReply>(reply.what);
            claimant->on_settled(settled.settled, settled.durable);
        }
    }

    KeyStore& store_;
    uv::Loop& loop_;
    const std::uint32_t id_;
    std::vector<idempotency::Claimant*> slots_;  // null after the reply
    bool closed_ = false;
};

KeyStore::KeyStore(World& world, const config::StoreSettings& settings) : world_(world) {
    idempotency::LocalEngine::Environment environment;
    environment.clock = uv::read_clock;
    environment.wall = uv::read_wall_clock;
    environment.secret = world.dice().next();
    auto engine = idempotency::LocalEngine::open(settings, std::move(environment));
    require(static_cast<bool>(engine), "a memory store opens");
    engine_ = std::move(*engine);
}

std::unique_ptr<idempotency::StoreClient> KeyStore::connect(uv::Loop& loop,
                                                            const idempotency::StoreMetrics&) {
    auto connection =
        std::make_unique<Connection>(*this, loop, static_cast<std::uint32_t>(connections_.size() + 1));
    connections_.push_back(connection.get());
    return connection;
}

void KeyStore::submit(idempotency::Command command) {
    if (commands_.empty()) world_.after(world_.dice().between(10us, 2ms), [this] { run_round(); });
    commands_.push_back(std::move(command));
}

void KeyStore::run_round() {
    std::vector<idempotency::Reply> replies;
    std::size_t taken = 0;
    do {
        taken += engine_->round(std::span(commands_).subspan(taken), replies);
    } while (taken < commands_.size());
    commands_.clear();
    for (idempotency::Reply& reply : replies) {
        Connection& connection = *connections_[reply.ticket.client - 1];
        connection.post(std::move(reply));
    }
    engine_->maintain();
    const std::optional<Instant> due = engine_->next_due();
    if (!due || (armed_for_ > world_.now() && armed_for_ <= due)) return;
    armed_for_ = std::max(*due, world_.now() + 1ms);
    world_.after(*armed_for_ - world_.now(), [this] { run_round(); });
}

}  // namespace outrider::sim_proxy
