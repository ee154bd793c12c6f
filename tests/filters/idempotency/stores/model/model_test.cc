// Compares every store with rules/rules.h, as applied to the keys in an array. Random operations on a few
// keys, under a test clock, must give the same results and leave the same state in both. The array knows no
// slots, and never loses a key. Redis and PostgreSQL do lose claims and outcomes, and their owners must make
// up for that. On PostgreSQL, handlers also call outrider.mark(). The memory and log stores are one table.
#include <array>
#include <map>

#include "base/overloaded.h"
#include "base/random.h"
#include "filters/idempotency/rules/table.h"
#include "filters/idempotency/stores/shared/duplicates.h"
#include "tests/base/draw.h"
#include "tests/filters/idempotency/stores/model/stores.h"

namespace outrider::idempotency::test::store_model_test {
namespace {

using Seen = std::map<std::string, std::uint64_t>;  // by outcome

// Describes a result, without what only a local store or only a shared one knows.
std::string text_of(const ClaimResult& result) {
    return std::visit(
        Overloaded{
            [](const Forward& it) { return fmt::format("forward: {}", it.reexecution); },
            [](const Replay& it) { return fmt::format("replay: {} {}", it.status, it.response->body); },
            [](const Wait&) { return std::string("wait:"); },
            [](const Conflict& it) { return fmt::format("done: {} {}", it.status, it.owner_may_report); },
            [](const Mismatch& it) { return fmt::format("mismatch: {}", it.upload.has_value()); },
            [](const OutcomeUnknown& it) {
                return fmt::format("unknown: {} {} {}", int(it.why), micros_at(it.until),
                                   it.owner_may_report);
            },
            [](const OtherCredentials& it) { return "other: " + it.holder->hex(); },
            [](const auto&) { return std::string("failed:"); }},
        result);
}

class Comparison {
  public:
    // Without a server, the store is a local table.
    Comparison(SharedServer* server, std::uint64_t seed, Seen& seen)
        : server_(server), postgres_(dynamic_cast<ModelPostgres*>(server)), random_(seed), seen_(seen) {}

    void step() {
        now_ += std::chrono::milliseconds(one_in(5) ? random_.below(20'000) : random_.below(200));
        if (server_ != nullptr) server_->set_clock(now_);
        const std::size_t number = random_.below(keys_.size());
        enum Action { kClaim, kSettle, kRenew, kResolve, kMark, kCleanUp };
        const Action action = draw_case<Action>(
            random_, {{kClaim, 20}, {kSettle, 12}, {kRenew, 4}, {kResolve, 4}, {kMark, 8}, {kCleanUp, 1}});
        if (action == kClaim || owners_.empty()) {
            arrives(number);
        } else if (action == kSettle) {
            settles(pick_owner());
        } else if (action == kRenew) {
            renews(*pick_owner());
        } else if (action == kResolve) {
            resolves(number);
        } else if (postgres_ != nullptr && action == kMark) {
            marks(*pick_owner());
        } else if (postgres_ != nullptr) {
            cleans_up();
        }
        for (std::size_t i = 0; i < keys_.size(); ++i)
            compare(i);
    }

  private:
    // An owner that has not reported yet.
    struct Granted {
        std::size_t number = 0;
        Claim claim;
        Owner owner;            // in keys_
        Generation generation;  // in the store
        Instant sent;
        std::string claim_header;
    };
    using Owners = std::vector<Granted>;

    bool one_in(std::uint64_t times) { return random_.below(times) == 0; }
    void count(const std::string& command, auto outcome) {
        ++seen_[fmt::format("{} {}", command, int(outcome))];
    }
    KeyPhase phase_of(std::size_t number) const { return phase_at(keys_[number], now_); }
    bool owns(const Granted& granted) const {
        return keys_[granted.number].owner == granted.owner && !keys_[granted.number].expired(now_);
    }

    // The keys with the same client's key stand for several credentials.
    KeyedRequest draw_request(std::size_t number) {
        const std::string client_key(number < 2 ? "order-0" : kOrderUuid);
        const std::string path = one_in(16) ? "/refunds" : "/orders";
        const std::string partition = one_in(16) ? "other" : "";
        const Digest fingerprint = digest(path + (one_in(4) ? "other" : "same"));
        KeyedRequest request{.key = digest(std::to_string(number)),
                             .fingerprint = fingerprint,
                             .operation = operation_digest(digest(client_key), fingerprint, partition),
                             .label = {"route", client_key, std::to_string(random_.next())},
                             .facts = {.headers = one_in(8)   ? 0U
                                                  : one_in(4) ? 2U
                                                              : 1U}};
        if (one_in(8)) request.facts.set_rare({.upload_head = digest(path)});
        if (number < 2) {
            request.facts.sender = one_in(8) ? 0 : one_in(4) ? 2 : 1;
        } else {
            make_exclusive(request, digest(client_key), partition, "POST", path);
        }
        return request;
    }

    IdempotencyPolicy draw_policy() {
        const bool is_marked = postgres_ != nullptr && one_in(2);
        const std::array policies{OnLostOwner::kReject, OnLostOwner::kReexecute, OnLostOwner::kRelease,
                                  OnLostOwner::kDeduplicated};
        return {.ttl = 40s,
                .attempt = one_in(4) ? 60s : 20s,
                .lease = one_in(4) ? 30s : 5s,
                .wait_timeout = 1h,
                .on_lost_owner = is_marked ? OnLostOwner::kExactlyOnce : policies[random_.below(4)],
                .ttl_from_response = !is_marked && one_in(4)};
    }

    // Returns true if the key `number` counts as an earlier attempt of `request`.
    bool is_same_operation(std::size_t number, const KeyedRequest& request) const {
        const KeyState& key = keys_[number];
        if (key.phase == KeyPhase::kAbsent || key.rejected) return false;
        if (key.operation == request.operation) return true;
        const KeyedRequest& first = requests_[number];
        return request.is_exclusive() && first.exclusive_template == request.exclusive_template &&
               first.target == request.target && (key.status / 100 != 3 || is_marked(key.mark));
    }

    // Returns the results that the rules allow. They differ only in which of several holders they name.
    std::vector<ClaimResult> apply_rules(std::size_t number, const ClaimRequest& arrival,
                                         const IdempotencyPolicy& policy) {
        std::vector<ClaimResult> refusals;
        const bool forwards = would_forward(keys_[number], arrival, policy);
        for (std::size_t i = 0; forwards && i < keys_.size(); ++i) {
            if (i == number || phase_of(i) == KeyPhase::kAbsent || !is_same_operation(i, arrival.request))
                continue;
            ++seen_[keys_[i].operation == arrival.request.operation ? "same operation" : "same UUID"];
            refusals.push_back(result_for_held_slot(requests_[i].key, keys_[i], arrival, policy));
        }
        if (!refusals.empty()) return refusals;

        for (std::size_t i = 0; forwards && i < keys_.size(); ++i) {
            if (i != number && is_same_operation(i, arrival.request)) keys_[i] = {};
        }
        if (forwards && phase_of(number) == KeyPhase::kDone) ++seen_["correction"];
        if (forwards) requests_[number] = arrival.request;
        ++generations_;
        return {claim(keys_[number], arrival, policy, Generation{generations_}).result};
    }

    ClaimResult ask_store(const Claim& claim) {
        if (server_ == nullptr)
            return table_.claim({claim.request, claim.token, now_, now_}, claim.policy).result;
        const ClaimReply reply = server_->claim(claim);
        if (const auto* it = std::get_if<Claimed>(&reply))
            return Forward{{claim.token, it->generation}, {}, it->reexecution, it->claim_header};
        if (const auto* mismatch = std::get_if<Mismatch>(&reply)) return *mismatch;
        if (std::holds_alternative<InFlight>(reply)) return Wait{};
        return shared_result(reply, now_).value_or(StoreFailed{});
    }

    void arrives(std::size_t number) {
        const Claim claim{draw_request(number), draw_policy(), {random_.next()}};
        const auto allowed = apply_rules(number, {claim.request, claim.token, now_, now_}, claim.policy);
        const ClaimResult got = ask_store(claim);
        const std::string text = text_of(got);
        ASSERT_TRUE(
            std::ranges::any_of(allowed, [&](const ClaimResult& one) { return text_of(one) == text; }))
            << text << " instead of " << text_of(allowed.front());
        ++seen_[text.substr(0, text.find(':'))];

        if (const auto* const forward = std::get_if<Forward>(&got)) {
            owners_.push_back(
                {number, claim, keys_[number].owner, forward->owner.generation, now_, forward->claim_header});
        } else if (!std::holds_alternative<Wait>(got)) {
            const auto* const other = std::get_if<OtherCredentials>(&got);
            const auto blocker =
                std::ranges::find(requests_, other ? *other->holder : claim.request.key, &KeyedRequest::key);
            if (note_blocked_retry(keys_[std::size_t(blocker - requests_.begin())])) ++seen_["review"];
        }
    }

    // Usually returns a recent owner.
    Owners::iterator pick_owner() {
        const std::size_t back =
            random_.below(one_in(4) ? owners_.size() : std::min<std::size_t>(owners_.size(), 2));
        return owners_.end() - 1 - std::ptrdiff_t(back);
    }

    // A claim that is gone from keys_ was not lost, so its owner gets an age at which nothing is restored.
    Duration age_of(const Granted& granted) const { return owns(granted) ? now_ - granted.sent : 1h; }

    // Sometimes makes the server lose a claim that its owner can restore. A restored re-execution does not
    // know why the first one was unknown.
    bool loses(const Granted& granted) {
        KeyState& key = keys_[granted.number];
        if (server_ == nullptr || !owns(granted) || key.phase != KeyPhase::kInFlight ||
            key.mark != Mark::kNone || !one_in(3))
            return false;
        server_->lose(granted.claim.request);
        key.why = {};
        key.lease_end = std::min(granted.sent + granted.claim.policy.lease, key.attempt_end);
        return true;
    }

    void renews(const Granted& granted) {
        const Duration lease = granted.claim.policy.lease;
        if (now_ < keys_[granted.number].attempt_end && loses(granted)) ++seen_["restored by a renewal"];
        const Duration age = age_of(granted);
        const bool expected = renewed(keys_[granted.number], granted.owner, lease, now_);
        const Owner owner{granted.claim.token, granted.generation};
        ASSERT_EQ(server_ != nullptr ? server_->renew(granted.claim, age, granted.generation)
                                     : table_.renewed(granted.claim.request.key, owner, lease, now_),
                  expected);
        count("renew", expected);
    }

    Report draw_report() {
        if (one_in(6)) return Released{};
        if (one_in(3)) return Aborted{};
        const std::array<std::uint16_t, 7> statuses{200, 200, 302, 402, 409, 503, 503};
        Completed said =
            completed_with(std::to_string(random_.next()), statuses[random_.below(statuses.size())]);
        if (one_in(4)) said.completion.response = nullptr;
        said.completion.rejected = said.completion.status / 100 == 4 && !one_in(4);
        said.completion.grpc_server_error = said.completion.status == 200 && one_in(4);
        return said;
    }

    void settles(Owners::iterator which) {
        const Granted granted = *which;
        owners_.erase(which);
        const Report report = draw_report();
        if (!std::holds_alternative<Released>(report) && loses(granted)) ++seen_["restored by a report"];
        const KeyCommand command{granted.claim, report, granted.generation, age_of(granted)};

        KeyState& key = keys_[granted.number];
        const auto* const response = std::get_if<Completed>(&report);
        const bool is_release = std::holds_alternative<Released>(report);
        OwnerStep expected = response     ? completed(key, granted.owner, response->completion, now_)
                             : is_release ? released(key, granted.owner, now_)
                                          : aborted(key, granted.owner, now_);
        if (!granted.claim_header.empty() && expected.settled == Settled::kTooLate && response &&
            response->completion.succeeded())
            expected.settled = Settled::kUnmarked;
        count("settle", expected.settled);
        if (server_ != nullptr) {
            settles_on_server(granted, command, expected);
            return;
        }

        const Digest& id = granted.claim.request.key;
        const Owner owner{granted.claim.token, granted.generation};
        const OwnerEffects got = response     ? table_.completed(id, owner, response->completion, now_)
                                 : is_release ? table_.released(id, owner, now_)
                                              : table_.aborted(id, owner, now_);
        ASSERT_EQ(got.settled, expected.settled);
    }

    // A report that is sent again, because its reply was lost, gets the same reply and changes nothing.
    void settles_on_server(const Granted& granted, KeyCommand command, const OwnerStep& expected) {
        KeyState& key = keys_[granted.number];
        for (const bool again : {false, true}) {
            command.again = again;
            const SettleReply got = server_->start(command)->finish<SettleReply>();
            if (expected.mark_responds) {
                ASSERT_EQ(std::get<Replay>(got).response->body, "marked");
                ++seen_["response of a mark"];
            } else if (!again || expected.settled != Settled::kEarlyMark) {
                ASSERT_EQ(std::get<Settled>(got), expected.settled) << again;
            }
            if (expected.settled == Settled::kTooLate) return;
        }

        // A new server gets the outcome back, whether or not it has lost it.
        if (!granted.claim_header.empty()) return;
        command.again = false;
        command.delivery = Delivery::kGivenBack;
        const Report& report = std::get<Report>(command.intent);
        const bool is_lost = owns(granted) && !std::holds_alternative<Released>(report) && !key.reexecution &&
                             (key.phase == KeyPhase::kUnknown || key.status != 0) && one_in(3);
        if (is_lost) {
            server_->lose(granted.claim.request);
            ++seen_["given back"];
            // The owner never learned when an operator resolved the key before its late response.
            RareFacts rare = key.facts.rare();
            rare.resolved_after = {};
            key.facts.set_rare(std::move(rare));
        }
        server_->settle(command);
    }

    void marks(const Granted& granted) {
        if (granted.claim_header.empty()) return;
        const Mark kind = draw_case<Mark>(
            random_,
            {{Mark::kCommitted, 4}, {Mark::kRolledBack, 3}, {Mark::kEarly, 1}, {Mark::kEarlyAfterRead, 1}});
        const auto status = std::array<std::uint16_t, 4>{0, 201, 303, 402}[random_.below(4)];
        KeyState& key = keys_[granted.number];
        const bool expected =
            key.owner == granted.owner && !is_marked(key.mark) && key.phase != KeyPhase::kDone;
        ASSERT_EQ(postgres_->mark(granted.claim_header, kind, status), expected);
        count("mark", expected);
        if (!expected) return;

        key.mark = kind;
        if (kind != Mark::kCommitted || status == 0) return;
        key.status = status;
        key.response = completed_with("marked").completion.response;
    }

    void cleans_up() {
        postgres_->server.execute("UPDATE outrider.upkeep SET deleted_until = DEFAULT");
        postgres_->server.run(postgres::call_delete_expired(100));
        for (KeyState& key : keys_) {
            if (key.expired(now_)) key = {};
        }
    }

    // Like an operator, this usually picks a key that needs review, if there is one.
    void resolves(std::size_t number) {
        for (std::size_t i = 0; i < keys_.size(); ++i) {
            if (phase_of(i) == KeyPhase::kDone && needs_review(keys_[i]) && !one_in(4)) number = i;
        }
        Resolution resolution = std::array{Resolution::kExecuted, Resolution::kNotExecuted,
                                           Resolution::kForceNotExecuted}[random_.below(3)];
        if (one_in(3)) resolution.completion = completed_with("given", one_in(2) ? 500 : 303).completion;
        const Resolved expected = resolve(keys_[number], resolution, now_);
        const KeyedRequest& request = requests_[number];
        ASSERT_EQ(server_ != nullptr ? server_->resolve(request, resolution)
                                     : table_.resolve(request.key, resolution, now_).resolved,
                  expected);
        count("resolve", expected);
    }

    void compare(std::size_t number) {
        const KeyState& state = keys_[number];
        if (server_ == nullptr) {
            const KeyState* const found = table_.find(requests_[number].key);
            ASSERT_EQ(found != nullptr ? phase_at(*found, now_) : KeyPhase::kAbsent, phase_of(number));
            ASSERT_TRUE(phase_of(number) == KeyPhase::kAbsent || found->facts == state.facts);
            return;
        }

        const KeyView view = server_->view(requests_[number]);
        ASSERT_EQ(view.phase, phase_of(number)) << number;
        if (view.phase == KeyPhase::kAbsent) return;
        ASSERT_EQ(view.label, state.label.unpacked());
        ASSERT_EQ(view.facts, state.facts);
        ASSERT_EQ(view.claimed.unix_micros, micros_at(state.claimed));
        ASSERT_EQ(view.attempt_end.unix_micros, micros_at(state.attempt_end));
        ASSERT_EQ(view.expires.unix_micros, micros_at(state.expires));
        ASSERT_EQ(view.status, state.status);
        ASSERT_EQ(view.replayable, state.response != nullptr);
        if (view.phase == KeyPhase::kInFlight) {
            ASSERT_EQ(view.lease_end->unix_micros, micros_at(state.lease_end));
        } else if (view.phase == KeyPhase::kUnknown) {
            ASSERT_EQ(view.why, why_unknown(state));
        }
        if (one_in(8)) {
            ASSERT_EQ(server_->lists_as_unresolved(requests_[number]),
                      view.phase == KeyPhase::kUnknown || needs_review(state));
        }
    }

    static constexpr std::size_t kKeys = 5;

    SharedServer* const server_;
    ModelPostgres* const postgres_;
    IdempotencyTable table_{{}, {}, /*secret=*/7};
    Random random_;
    Seen& seen_;
    Instant now_{};
    std::uint64_t generations_ = 0;
    std::array<KeyState, kKeys> keys_;
    std::array<KeyedRequest, kKeys> requests_;  // of each key's latest claim
    Owners owners_;
};

void compare_seeds(SharedServer* server, std::uint64_t first_seed, std::uint64_t last_seed,
                   std::size_t outcomes) {
    Seen seen;
    for (std::uint64_t seed = first_seed; seed <= last_seed; ++seed) {
        if (server != nullptr) server->clear();
        Comparison comparison(server, seed, seen);
        for (int step = 0; step < 1000; ++step) {
            comparison.step();
            ASSERT_FALSE(::testing::Test::HasFailure()) << "seed " << seed << ", step " << step;
        }
    }
    EXPECT_EQ(seen.size(), outcomes) << ::testing::PrintToString(seen);
}

// These count the results of claims, reports, renewals and resolutions, and the outcomes that have a name.
constexpr std::size_t kLocalOutcomes = 7 + 5 + 2 + 4 + 4;
constexpr std::size_t kRedisOutcomes = kLocalOutcomes + 3;
constexpr std::size_t kPostgresOutcomes = kRedisOutcomes + 3 + 2 + 1;

TEST(StoreModel, ALocalStoreMatchesTheRules) {
    compare_seeds(nullptr, 1, 10, kLocalOutcomes);
}

TEST(StoreModel, RedisMatchesTheRules) {
    ModelRedis redis;
    compare_seeds(&redis, 1, 3, kRedisOutcomes);
}

TEST(StoreModel, PostgresMatchesTheRules) {
    ModelPostgres postgres;
    compare_seeds(&postgres, 1, 3, kPostgresOutcomes);
}

TEST(StoreModel, BothServersMatchTheRulesForMoreSeeds) {
    ModelRedis redis;
    compare_seeds(&redis, 4, 30, kRedisOutcomes);
    ModelPostgres postgres;
    compare_seeds(&postgres, 4, 8, kPostgresOutcomes);
}

}  // namespace
}  // namespace outrider::idempotency::test::store_model_test
