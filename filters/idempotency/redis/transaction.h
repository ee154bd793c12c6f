// One step of rules/rules.h for a key in Redis: read its entries, decide, and swap them if none has changed
// meanwhile. Otherwise start again. Pure: replies come in, and requests go out.
//
// The usual steps take one round trip. A claim expects that its key is absent, and a prompt report
// expects the record that the claim wrote.
//
// A swap lands later than its read. That delay moves no time of an existing claim, because the entry keeps
// its expiry. A new claim counts from its swap, while its owner counts from before the first command. So the
// owner stops no later than Redis admits another owner.
//
// The token alone identifies an owner. A generation counts the executions of one key.
//
// Unlike a local store, Redis can lose a claim whose owner lives. If the key is still free, the owner's next
// renewal, completion or abort restores the claim. A renewal or an abort restores no void claim.
// A person's claim is never restored, because another write may have overtaken it meanwhile.
#pragma once

#include <array>
#include <optional>
#include <string>
#include <variant>

#include "filters/idempotency/redis/entries.h"
#include "filters/idempotency/shared/backend.h"

namespace outrider::idempotency {

class RedisTransaction {
  public:
    struct Claiming {};
    struct Renewal {};
    using Intent = std::variant<Claiming, Renewal, Report, Resolution>;
    // The alternatives match those of Intent. None holds CommandFailed or Busy.
    using Outcome = std::variant<ClaimReply, RenewReply, SettleReply, Resolved>;
    using Step = std::variant<RedisRequest, Outcome, Error>;

    // The last three members are those of Settlement.
    struct Input {
        Claim claim;
        Intent intent;
        Generation generation{};
        Duration age{};
        bool again = false;
    };
    // Describes the resolution of the claim that an operator has found.
    static Input resolution_of(const PeekedKey& key, Resolution resolution);

    RedisTransaction(const RedisNames& names, Input input);

    RedisRequest begin();
    // Takes the reply to the last request. `elapsed` is the time since begin().
    Step on_reply(const redisReply& reply, Duration elapsed);

  private:
    // kHolder is the other key that the operation's entry names.
    // For a person's key, kOperation is the entry of that person.
    enum Role : std::uint8_t { kKey, kOperation, kVoid, kHolder, kRoles };
    // These are the arguments of RedisScript::kSwap.
    struct Entry {
        std::string found{};
        std::string action = "compare";
        std::string value{};
    };

    std::string name_of(Role role) const;
    RedisRequest claim_content();
    RedisRequest read();
    bool take_entries(const redisReply& reply);
    RedisRequest swap(Outcome outcome);

    Step decide();
    Step claim();
    Step renew();
    Step complete(const Completion& completion);
    Step release();
    Step abort();
    Step resolve_as(Resolution resolution);

    KeyState claimed_key() const;
    Owner owner() const;
    const Digest& operation() const { return input_.claim.request.operation; }
    const std::optional<Digest>& person() const { return input_.claim.request.person; }
    // Returns the value by which the entry kOperation names this claim.
    std::string own_name() const;
    bool key_is_absent() const { return phase_at(key_, kRedisNow) == KeyPhase::kAbsent; }
    std::optional<Digest> named_holder() const;
    bool operation_is_held() const;
    void restore(Instant KeyState::* limit);
    void write(Role role, std::string value, Instant expiry);
    RedisRequest write_key(Outcome outcome);

    const RedisNames names_;
    const Input input_;
    const std::size_t tag_;
    Duration age_;
    unsigned replies_ = 0;
    std::optional<Outcome> outcome_;  // if the last request writes

    std::array<Entry, kRoles> entries_;
    KeyState key_;
    std::optional<Instant> expiry_;  // unset for a new claim
    std::optional<Digest> holder_id_;
    KeyState holder_;
};

}  // namespace outrider::idempotency
