// Simulates a table, a log and a waiting list under crashes, lost writes, lost owners and passing time, with
// every choice drawn from a seed. These invariants hold at each step:
//   * a request is executed at most once in its key's window, unless the policy or an operator says otherwise
//   * a rejected request does not count as executed, and only a different request replaces its rejection
//   * neither a policy nor an operator lets a request run again before the end of its attempt
//   * each replay is the recorded response of its generation, never older than one that a client has seen
//   * every request gets a response, unless its process or its client is gone
// This file also serves as a minimal example of a shell for these cores.
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include <gtest/gtest.h>

#include "base/random.h"
#include "filters/idempotency/rules/table.h"
#include "filters/idempotency/rules/waiting.h"
#include "tests/base/draw.h"

namespace outrider::idempotency::idempotency_model_test {
namespace {
using namespace std::chrono_literals;

constexpr std::uint64_t kKeys = 8;

Digest digest_of(std::uint64_t number) {
    return key_digest({}, "model", std::to_string(number));
}

struct Seen {
    std::uint64_t executed = 0, reexecuted = 0, replayed = 0, waited = 0, conflicts = 0, mismatches = 0;
    std::uint64_t unknown = 0, full = 0, late = 0, crashes = 0, lost_writes = 0, resolved = 0, trimmed = 0;
    std::uint64_t renewed = 0, too_early = 0, corrected = 0;
};

class World {
  public:
    World(std::uint64_t seed, Seen& seen) : random_(seed), seen_(seen), list_(6) {
        for (std::uint64_t key = 0; key < kKeys; ++key) {
            Key& added = keys_[digest_of(key)];
            added.number = key;
            added.policy = policy_of(key);
        }
        start();
    }

    void step() {
        time_ += std::chrono::milliseconds(random_.below(1500));
        enum Action {
            kRequest,
            kEndExchange,
            kFlush,
            kRenew,
            kResolve,
            kAdvance,
            kTrim,
            kClientLeaves,
            kCrash,
            kPassTime
        };
        const Action action = draw_case<Action>(random_, {{kRequest, 40},
                                                          {kEndExchange, 30},
                                                          {kFlush, 14},
                                                          {kRenew, 2},
                                                          {kResolve, 2},
                                                          {kAdvance, 5},
                                                          {kTrim, 2},
                                                          {kResolve, 1},
                                                          {kClientLeaves, 2},
                                                          {kCrash, 1},
                                                          {kPassTime, 1}});
        if (action == kRequest) {
            request();
        } else if (action == kEndExchange) {
            end_exchange();
        } else if (action == kFlush) {
            flush(1 + random_.below(6));
        } else if (action == kRenew) {
            renew();
        } else if (action == kResolve) {
            operator_resolves();
        } else if (action == kAdvance) {
            advance();
        } else if (action == kTrim) {
            trim();
        } else if (action == kClientLeaves) {
            client_leaves();
        } else if (action == kCrash) {
            crash();
        } else {
            time_ += std::chrono::seconds(random_.below(90));
        }
    }

    // Lets everything in flight finish.
    void finish() {
        for (int round = 0; round < 100; ++round) {
            time_ += 1s;
            flush(1000);
            advance();
            while (!exchanges_.empty()) {
                end_exchange();
            }
        }
        EXPECT_TRUE(clients_.empty()) << clients_.size() << " requests without a response";
        EXPECT_EQ(list_.waiting(), 0u);
    }

  private:
    struct Key {
        std::uint64_t number = 0;
        IdempotencyPolicy policy;
        Instant attempt_end{};                          // service may work until then
        Instant ttl_end{};                              // no reexecution before then
        std::map<std::uint64_t, std::string> recorded;  // by generation
        std::uint64_t told = 0;                         // highest durable generation clients saw
    };
    struct Client {
        Digest key;
        Digest fingerprint;
        Instant arrived{};  // world time, like all here
    };
    struct Exchange {
        Digest key;
        Owner owner;
        bool left = false;
        std::string body;
    };
    // The effects of one step. They wait until the step's record is durable.
    struct Pending {
        std::optional<Record> persist;
        std::optional<std::uint64_t> client;  // gets the response
        std::optional<Forward> forward;
        Digest key;
        std::uint64_t generation = 0;  // generation returned; 0: none
        Instant claimed{};             // with a recorded response
        bool rejected = false;
    };
    struct Logged {
        std::uint64_t position = 0;
        std::string bytes;
    };

    static IdempotencyPolicy policy_of(std::uint64_t key) {
        constexpr OnLostOwner kOnLostOwner[] = {OnLostOwner::kReject, OnLostOwner::kReexecute,
                                                OnLostOwner::kRelease};
        return {.ttl = 60s,
                .attempt = 12s,
                .lease = 5s,
                .in_flight = (key & 1) != 0 ? InFlightPolicy::kConflict : InFlightPolicy::kWait,
                .wait_timeout = 8s,
                .on_lost_owner = kOnLostOwner[key % 3]};
    }

    // Each process has its own monotonic clock. The wall clock is shared.
    Instant now() const { return Instant{time_ - booted_}; }
    Instant process_time(Instant world) const { return Instant{world.time_since_epoch() - booted_}; }

    void start() {
        booted_ = time_ - std::chrono::seconds(random_.below(1000));
        const ClockAnchor anchor{now(),
                                 {std::chrono::duration_cast<std::chrono::microseconds>(time_).count()}};
        const TableLimits limits{.bytes_max = {6 * (IdempotencyTable::key_bytes() + 200)}, .reserve = {200}};
        table_.emplace(limits, anchor, random_.next());
        for (const Logged& logged : log_) {
            const Result<Record> record = decode_record(logged.bytes);
            ASSERT_TRUE(record.ok()) << record.error();
            table_->recover(record.value(), logged.position, now());
        }
    }

    void crash() {
        ++seen_.crashes;
        // Some records reached the disk, but their effects were never carried out.
        for (std::uint64_t more = random_.below(4); more > 0 && !pending_.empty(); --more) {
            if (pending_.front().persist) append(*pending_.front().persist);
            pending_.pop_front();
        }
        pending_.clear();
        exchanges_.clear();
        clients_.clear();
        waiting_.clear();
        list_ = WaitingList(6);
        start();
    }

    // ---- requests -----------------------------------------------------------------------------------------

    void request() {
        const Digest key = digest_of(random_.below(kKeys));
        const Digest fingerprint = digest_of(100 + (random_.below(6) == 0));
        const std::uint64_t client = ++last_client_;
        clients_.emplace(client, Client{key, fingerprint, Instant{time_}});
        ask(client);
    }

    void ask(std::uint64_t id) {
        const Client& client = clients_.at(id);
        Key& key = keys_.at(client.key);
        const ClaimRequest claim_request{{client.key, client.fingerprint, client.key},
                                         {++last_token_},
                                         process_time(client.arrived),
                                         now()};
        const KeyState* const before = table_->find(client.key);
        const bool rejected = before != nullptr && before->rejected && !before->expired(now());
        const bool corrects = rejected && before->fingerprint != client.fingerprint;
        ClaimRequestEffects effects = table_->claim(claim_request, key.policy);
        if (rejected && !std::holds_alternative<StoreFull>(effects.result)) {
            EXPECT_EQ(std::holds_alternative<Forward>(effects.result), corrects);
            seen_.corrected += corrects;
        }
        Pending pending{std::move(effects.persist), id, std::nullopt, client.key, 0};
        if (const Forward* forward = std::get_if<Forward>(&effects.result)) {
            EXPECT_TRUE(pending.persist.has_value());
            EXPECT_TRUE(!forward->reexecution || key.policy.on_lost_owner == OnLostOwner::kReexecute);
            pending.forward = *forward;
            claimed_[forward->owner.generation.value] = Instant{time_};
        } else if (const Wait* wait = std::get_if<Wait>(&effects.result)) {
            park(id, client.key, *wait);
            return;
        } else if (const Replay* replay = std::get_if<Replay>(&effects.result)) {
            const std::uint64_t generation = table_->find(client.key)->owner.generation.value;
            EXPECT_EQ(replay->response->body, key.recorded.at(generation));
            EXPECT_EQ(table_->find(client.key)->fingerprint, client.fingerprint);
            EXPECT_GE(generation, key.told);
            pending.generation = generation;
            ++seen_.replayed;
        }
        seen_.conflicts += std::holds_alternative<Conflict>(effects.result);
        seen_.mismatches += std::holds_alternative<Mismatch>(effects.result);
        seen_.unknown += std::holds_alternative<OutcomeUnknown>(effects.result);
        seen_.full += std::holds_alternative<StoreFull>(effects.result);
        pending_.push_back(std::move(pending));
    }

    void park(std::uint64_t client, const Digest& key, const Wait& wait) {
        EXPECT_GT(wait.until, now());
        const std::optional<WaiterId> waiter = list_.park(key, wait.until);
        if (!waiter) {
            pending_.push_back({std::nullopt, client, std::nullopt, key, 0});
            return;
        }
        waiting_[*waiter] = client;
        ++seen_.waited;
    }

    void ask_again(const std::vector<WaiterId>& woken) {
        for (const WaiterId id : woken) {
            const std::uint64_t client = waiting_.at(id);
            waiting_.erase(id);
            ask(client);
        }
    }

    void client_leaves() {
        if (waiting_.empty()) return;
        const auto [waiter, client] = *waiting_.begin();
        EXPECT_TRUE(list_.cancel_request(waiter));
        waiting_.erase(waiter);
        clients_.erase(client);
    }

    // ---- the log ------------------------------------------------------------------------------------------

    std::uint64_t append(const Record& record) {
        log_.push_back({++last_position_, {}});
        append_record(log_.back().bytes, record);
        return last_position_;
    }

    void flush(std::uint64_t count) {
        for (; count > 0 && !pending_.empty(); --count) {
            Pending pending = std::move(pending_.front());
            pending_.pop_front();
            const bool durable = !pending.persist || random_.below(30) > 0;
            if (pending.persist) persist(*pending.persist, durable);
            carry_out(pending, durable);
        }
    }

    void persist(const Record& record, bool durable) {
        if (!durable) {
            ++seen_.lost_writes;
            if (random_.below(2) == 0) append(record);  // written, but reported as failed
            return;
        }
        const std::uint64_t position = append(record);
        const KeyState* const state = table_->find(key_of(record));
        const StoredKey* stored = nullptr;
        if (const auto* in_flight = std::get_if<InFlightRecord>(&record)) stored = &in_flight->stored;
        if (const auto* done = std::get_if<DoneRecord>(&record)) stored = &done->stored;
        if (const auto* unknown = std::get_if<UnknownRecord>(&record)) stored = &unknown->stored;
        if (state != nullptr && stored != nullptr) table_->located(stored->key, stored->generation, position);
    }

    void carry_out(const Pending& pending, bool durable) {
        if (!pending.forward) {
            if (pending.generation != 0 && durable) {
                Key& key = keys_.at(pending.key);
                key.told = std::max(key.told, pending.generation);
                if (pending.persist && !pending.rejected)
                    key.ttl_end = std::max(key.ttl_end, pending.claimed + key.policy.ttl);
            }
            if (pending.client) clients_.erase(*pending.client);
            return;
        }
        if (!durable || now() >= pending.forward->attempt_end) {  // not forwarded; client gets 503
            clients_.erase(*pending.client);
            const OwnerEffects effects = table_->released(pending.key, pending.forward->owner, now());
            if (effects.wake) ask_again(list_.wake(pending.key));
            return;
        }
        forward(pending);
    }

    void trim() {
        const std::uint64_t low = table_->oldest() ? table_->oldest()->position : last_position_ + 1;
        while (!log_.empty() && log_.front().position < low) {
            log_.pop_front();
            ++seen_.trimmed;
        }
    }

    // ---- the service --------------------------------------------------------------------------------------

    void forward(const Pending& pending) {
        Exchange exchange{pending.key, pending.forward->owner, random_.below(8) > 0, ""};
        if (exchange.left) execute(exchange, *pending.forward);
        // The response is sent when the exchange ends, even if its client has gone.
        exchange_clients_[exchange.owner.generation.value] = *pending.client;
        exchanges_.push_back(std::move(exchange));
    }

    void execute(Exchange& exchange, const Forward& forward) {
        Key& key = keys_.at(exchange.key);
        if (forward.reexecution) {
            ++seen_.reexecuted;
        } else {
            EXPECT_GE(Instant{time_}, key.ttl_end) << "key " << key.number << " was executed twice";
        }
        EXPECT_GE(Instant{time_}, key.attempt_end)
            << "key " << key.number << " ran beside its earlier attempt";
        ++seen_.executed;
        if (Instant{time_} >= key.ttl_end) key.told = 0;  // generations may start again
        const Instant claimed = claimed_.at(forward.owner.generation.value);
        key.attempt_end = claimed + key.policy.attempt;
        // With kRelease, the key blocks duplicates for its whole TTL only once its response is durable.
        key.ttl_end =
            key.policy.on_lost_owner == OnLostOwner::kRelease ? key.attempt_end : claimed + key.policy.ttl;
        exchange.body = std::to_string(key.number) + "#" + std::to_string(seen_.executed);
    }

    void end_exchange() {
        if (exchanges_.empty()) return;
        const std::size_t pick = random_.below(exchanges_.size());
        const Exchange exchange = exchanges_[pick];
        exchanges_.erase(exchanges_.begin() + static_cast<std::ptrdiff_t>(pick));
        Key& key = keys_.at(exchange.key);
        const std::uint64_t generation = exchange.owner.generation.value;
        OwnerEffects effects;
        if (!exchange.left) {
            effects = table_->released(exchange.key, exchange.owner, now());
        } else if (random_.below(6) == 0) {
            effects = table_->aborted(exchange.key, exchange.owner, now());
        } else {
            effects = complete(exchange, key);
        }
        seen_.late += effects.settled == Settled::kTooLate;
        const bool recorded = effects.settled == Settled::kRecorded;
        if (recorded) key.recorded[generation] = exchange.body;
        const KeyState* const state = table_->find(exchange.key);
        const bool rejected = effects.settled != Settled::kTooLate && state != nullptr && state->rejected;
        if (rejected) key.ttl_end = key.attempt_end = {};
        pending_.push_back({std::move(effects.persist), exchange_clients_.at(generation), std::nullopt,
                            exchange.key, recorded ? generation : 0, claimed_.at(generation), rejected});
        if (effects.wake) ask_again(list_.wake(exchange.key));
    }

    OwnerEffects complete(const Exchange& exchange, Key& key) {
        const std::uint16_t status = draw_case<std::uint16_t>(random_, {{200, 3}, {400, 1}, {500, 1}});
        std::shared_ptr<const StoredResponse> response;
        if (random_.below(10) > 0) {
            response = std::make_shared<const StoredResponse>(StoredResponse{"h", exchange.body});
        }
        // Half of the keys have a route whose not_executed lists 500.
        if (status != 500 || (key.number & 4) == 0)
            return table_->completed(exchange.key, exchange.owner, {status, response, status == 400}, now());
        OwnerEffects effects = table_->released(exchange.key, exchange.owner, now());
        // According to the policy, the request had no effect.
        if (effects.settled == Settled::kReleased) key.ttl_end = key.attempt_end = {};
        return effects;
    }

    // ---- time and operators -------------------------------------------------------------------------------

    void advance() {
        const Advanced advanced = table_->advance(now(), 3);
        for (const Digest& key : advanced.lapsed) {
            ask_again(list_.wake(key));
        }
        ask_again(list_.time_out(now()));
    }

    void renew() {
        for (const Exchange& exchange : exchanges_)
            seen_.renewed += table_->renewed(exchange.key, exchange.owner, 5s, now());
    }

    void operator_resolves() {
        const Digest key = digest_of(random_.below(kKeys));
        const Resolution::Outcome resolution =
            random_.below(3) == 0 ? Resolution::kExecuted : Resolution::kNotExecuted;
        ResolveEffects effects = table_->resolve(key, resolution, now());
        seen_.too_early += effects.resolved == Resolved::kTooEarly;
        if (effects.resolved != Resolved::kResolved) return;
        ++seen_.resolved;
        if (resolution == Resolution::kNotExecuted) {
            keys_.at(key).ttl_end = {};
            keys_.at(key).told = 0;  // a crash may undo this
            // A key that needs review is done, and the record of its response may still be pending.
            for (Pending& pending : pending_) {
                if (pending.key == key && !pending.forward) pending.generation = 0;
            }
        }
        pending_.push_back({std::move(effects.persist), std::nullopt, std::nullopt, key, 0});
        ask_again(list_.wake(key));
    }

    Random random_;
    Seen& seen_;
    Duration time_ = 1'700'000'000s;  // world time, since 1970
    Duration booted_{};
    std::optional<IdempotencyTable> table_;
    WaitingList list_;
    std::map<WaiterId, std::uint64_t> waiting_;
    std::map<Digest, Key> keys_;
    std::map<std::uint64_t, Client> clients_;  // awaiting a response
    std::deque<Pending> pending_;
    std::vector<Exchange> exchanges_;
    std::map<std::uint64_t, std::uint64_t> exchange_clients_;  // by generation
    std::map<std::uint64_t, Instant> claimed_;                 // by generation
    std::deque<Logged> log_;
    std::uint64_t last_position_ = 0;
    std::uint64_t last_client_ = 0;
    std::uint64_t last_token_ = 0;
};

TEST(IdempotencyModel, AKeyTakesEffectAtMostOnceAndEachReplayIsTheRecordedResponse) {
    Seen seen;
    for (std::uint64_t seed = 1; seed <= 200 && !testing::Test::HasFailure(); ++seed) {
        SCOPED_TRACE("seed " + std::to_string(seed));
        World world(seed, seen);
        for (int step = 0; step < 3000 && !testing::Test::HasFailure(); ++step) {
            SCOPED_TRACE("step " + std::to_string(step));
            world.step();
        }
        if (!testing::Test::HasFailure()) world.finish();
    }
    // Every kind of event must have occurred often, or the run would prove nothing about it.
    for (const std::uint64_t count :
         {seen.executed, seen.reexecuted, seen.replayed, seen.waited, seen.conflicts, seen.mismatches,
          seen.unknown, seen.full, seen.late, seen.crashes, seen.lost_writes, seen.resolved, seen.trimmed,
          seen.renewed, seen.too_early, seen.corrected}) {
        EXPECT_GT(count, 500u);
    }
}

}  // namespace
}  // namespace outrider::idempotency::idempotency_model_test
