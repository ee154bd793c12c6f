#include "control/client/lease.h"

#include <algorithm>

#include "control/api/errors.h"

namespace outrider::client {
namespace {

constexpr Duration kRenewalTimeoutMin = std::chrono::milliseconds(500);

Duration seconds(std::int64_t n) {
    return std::chrono::seconds(std::clamp<std::int64_t>(n, 0, 9'000'000'000));
}

bool is_code(int code, api::Code expected) {
    return code == static_cast<int>(expected);
}

}  // namespace

Lease::Lease(Client& client, LeaseOptions options, OnHeld on_held, OnLost on_lost)
    : client_(client),
      options_(options),
      on_held_(std::move(on_held)),
      on_lost_(std::move(on_lost)),
      backoff_(client.options().backoff) {
    choose_id();
    grant();
}

Lease::~Lease() {
    stop();
}

void Lease::stop() {
    keeper_.reset();
    for (const CallId id : std::exchange(calls_, {}))
        client_.cancel(id);
    client_.loop().cancel(*this);
}

void Lease::choose_id() {
    id_.value = static_cast<std::int64_t>(client_.picker().random().next() >> 1) | 1;
    exists_ = false;
}

void Lease::release(std::function<void(bool)> done) {
    stop();
    v3::LeaseRevokeRequest request;
    request.set_id(id_.value);
    client_.call(request, {.timeout = {}, .lane = Lane::kLeases},
                 [done = std::move(done)](const Reply<v3::LeaseRevokeResponse>& reply) {
                     if (done) done(reply.ok() || is_code(reply.code, api::Code::kNotFound));
                 });
}

// ---- granting ----

void Lease::grant() {
    v3::LeaseGrantRequest request;
    request.set_ttl(options_.ttl_seconds);
    request.set_id(id_.value);
    const Instant sent = client_.loop().now();
    auto id = std::make_shared<CallId>(0);
    *id = client_.call(request, {.timeout = {}, .lane = Lane::kLeases, .repeatable = true},
                       [this, sent, id](const Reply<v3::LeaseGrantResponse>& reply) {
                           std::erase(calls_, *id);
                           on_granted(sent, reply);
                       });
    calls_.push_back(*id);
}

void Lease::on_granted(Instant sent, const Reply<v3::LeaseGrantResponse>& reply) {
    if (reply.ok()) {
        begin(sent, seconds(reply.body.ttl()));
        return;
    }
    if (reply.outcome == Outcome::kRefused &&
        reply.reason == api::problem_of(store::Status::kLeaseExists).text) {
        exists_ = true;
        renew();
        return;
    }
    const bool never =
        is_code(reply.code, api::Code::kInvalidArgument) || is_code(reply.code, api::Code::kOutOfRange);
    if (never) return lose(reply.reason);
    retry_later();
}

// If the grant was retried, `sent` is the time of the first copy.
void Lease::begin(Instant sent, Duration ttl) {
    keeper_.emplace(sent, ttl);
    backoff_.reset();
    if (keeper_->observe(client_.loop().now()) != LeaseKeeper::State::kHeld) {
        keeper_.reset();  // may have expired already
        choose_id();
        retry_later();
        return;
    }
    arm();
    const OnHeld on_held = on_held_;  // the callback may destroy this
    on_held();
}

void Lease::retry_later() {
    client_.loop().schedule(*this, backoff_.next(client_.picker().random()));
}

// ---- renewing ----

void Lease::renew() {
    v3::LeaseKeepAliveRequest request;
    request.set_id(id_.value);
    const Instant sent = client_.loop().now();
    CallOptions options{.timeout = {}, .lane = Lane::kLeases};
    if (keeper_) {
        keeper_->renewal_sent(sent);
        options.timeout = std::max(keeper_->ttl() / 3, kRenewalTimeoutMin);
    }
    auto id = std::make_shared<CallId>(0);
    *id = client_.call(request, options, [this, sent, id](const Reply<v3::LeaseKeepAliveResponse>& reply) {
        std::erase(calls_, *id);
        on_renewed(sent, reply);
    });
    calls_.push_back(*id);
}

void Lease::on_renewed(Instant sent, const Reply<v3::LeaseKeepAliveResponse>& reply) {
    const Instant now = client_.loop().now();
    const Duration ttl = seconds(reply.body.ttl());
    if (!keeper_) {  // the grant's response was lost
        if (reply.ok() && ttl > Duration(0)) {
            begin(sent, ttl);
            return;
        }
        if (reply.ok()) choose_id();  // expired meanwhile
        retry_later();
        return;
    }
    secret_refused_ = reply.secret_refused;
    if (reply.ok()) {
        last_reason_.clear();
        keeper_->renewal_acked(sent, ttl, now);
    } else {
        last_reason_ = reply.reason;
        keeper_->renewal_failed(now);
    }
    // After a pause of the process, this response may be the first event after the expiry.
    on_timeout(now);
}

void Lease::arm() {
    client_.loop().timers().schedule(*this, keeper_->next_action());
}

void Lease::on_timeout(Instant now) {
    if (!keeper_) return exists_ ? renew() : grant();
    switch (keeper_->observe(now)) {
        case LeaseKeeper::State::kGone:
            return lose("the lease has ended");
        case LeaseKeeper::State::kExpired:
            return lose(last_reason_.empty() ? "no renewal was acknowledged in time"
                                             : "no renewal was acknowledged: " + last_reason_);
        case LeaseKeeper::State::kHeld:
            if (now >= keeper_->next_renewal()) renew();
            return arm();
    }
}

void Lease::lose(const std::string& reason) {
    const OnLost on_lost = on_lost_;
    stop();
    on_lost(reason);
}

}  // namespace outrider::client
