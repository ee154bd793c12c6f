#include "filters/idempotency/redis/backend.h"

#include <utility>

namespace outrider::idempotency {

// One script. The call keeps a way to write its command, because Redis may ask for the script's text.
template <typename Reply>
class RedisBackend::Call final : public RedisCall {
  public:
    using Write = std::function<void(std::string& out, ScriptBy by)>;
    using Read = RedisResult<Reply> (*)(const redisReply&);
    using Done = std::function<void(Reply)>;

    static bool start(RedisBackend& backend, Write write, Read read, Done done) {
        write(backend.command_, ScriptBy::kSha);
        std::unique_ptr<RedisCall> call =
            std::make_unique<Call>(backend, std::move(write), read, std::move(done));
        return backend.link_.submit(call, backend.command_);
    }

    Call(RedisBackend& backend, Write write, Read read, Done done)
        : backend_(backend), write_(std::move(write)), read_(read), done_(std::move(done)) {}

    void on_reply(std::unique_ptr<RedisCall> self, const redisReply& reply) override {
        RedisResult<Reply> result = read_(reply);
        const auto* const failure = std::get_if<RedisFailure>(&result);
        if (failure == nullptr) return finish(std::move(*std::get_if<Reply>(&result)));
        if (failure->kind == RedisError::kNoScript && done_ && write_) {
            std::exchange(write_, nullptr)(backend_.command_, ScriptBy::kText);
            if (backend_.link_.submit(self, backend_.command_)) return;
        }
        // Redis raises these two errors at any point of a script, and all others before its first write.
        const bool in_doubt =
            failure->kind == RedisError::kOther || failure->kind == RedisError::kNotPermitted;
        finish(CommandFailed{in_doubt, failure->kind == RedisError::kMemoryFull});
        backend_.link_.on_error(failure->kind, failure->error);
    }
    bool needs_replicas(const redisReply& reply) const override { return reports_claim_or_response(reply); }
    void on_timeout() override { finish(CommandFailed{}); }
    void on_lost(std::unique_ptr<RedisCall>) override { finish(CommandFailed{}); }

  private:
    void finish(Reply reply) {
        if (done_) std::exchange(done_, nullptr)(std::move(reply));
    }

    RedisBackend& backend_;
    Write write_;  // empty: sent as text
    Read read_;
    Done done_;  // empty: finished
};

RedisBackend::RedisBackend(uv::Loop& loop, RedisShared& shared, Backend::Listener& listener)
    : listener_(listener),
      link_(loop, shared.settings, shared.master, shared.error_log, *this, RedisLink::Use::kCommands),
      notices_(loop, shared.settings, shared.master, shared.notices_error_log, listener) {}

bool RedisBackend::claim(const Claim& claim, std::function<void(ClaimReply)> done) {
    auto write = [this, claim](std::string& out, ScriptBy by) { link_.scripts().arrive(out, claim, by); };
    return ready() && Call<ClaimReply>::start(*this, std::move(write), read_arrive, std::move(done));
}

bool RedisBackend::renew(const Claim& claim, Generation generation, Duration age,
                         std::function<void(RenewReply)> done) {
    auto write = [this, claim, generation, age](std::string& out, ScriptBy by) {
        link_.scripts().renew(out, claim, generation, age, by);
    };
    return ready() && Call<RenewReply>::start(*this, std::move(write), read_renew, std::move(done));
}

bool RedisBackend::settle(const Settlement& settlement, std::function<void(SettleReply)> done) {
    auto write = [this, of = settlement.claim, generation = settlement.generation, report = settlement.report,
                  age = settlement.age, again = settlement.again](std::string& out, ScriptBy by) {
        link_.scripts().settle(out, {of, generation, report, age, again}, by);
    };
    return ready() && Call<SettleReply>::start(*this, std::move(write), read_settle, std::move(done));
}

}  // namespace outrider::idempotency
