#include "tests/sim/lease_client.h"

#include <utility>

#include "tests/base/draw.h"
#include "tests/sim/key_space.h"
#include "tests/sim/linearizability.h"

namespace outrider::sim {
using namespace std::chrono_literals;
namespace {

constexpr std::int64_t kTtlSeconds = 2;

}  // namespace

void LeaseClient::begin(std::uint32_t id) {
    id_ = id;
    constexpr double kExtremes[] = {-1, 1, 0};
    rate_ = 1 + space_.profile().clock_rate_error * kExtremes[space_.random().below(3)];
    own_id_ = space_.one_in(2);
    if (space_.profile().holders_at_home)
        home_ = 1 + static_cast<std::uint32_t>(space_.random().below(space_.profile().founders));
    if (space_.profile().home_silence > Duration{})
        home_ = 1 + id % static_cast<std::uint32_t>(space_.profile().founders);
    wake_between(0s, 1s);
}

void LeaseClient::wake_between(Duration low, Duration high) {
    space_.wake_at(id_, space_.now() + space_.cluster().between(low, high));
}

bool LeaseClient::holds() const {
    return owns_ && valid_until_ > space_.now();
}

// Sets the true time until which this client relies on its lease.
void LeaseClient::extend(Instant asked, std::int64_t ttl_seconds) {
    const double u = space_.profile().clock_rate_error;
    const double seconds = static_cast<double>(ttl_seconds) * (1 - u) / (1 + u) / rate_;
    valid_until_ = asked + Duration(static_cast<std::int64_t>(seconds * 1e9));
}

void LeaseClient::turn(std::uint64_t) {
    if (space_.calling(id_)) return;
    if (!space_.injects_faults()) {
        drop();
        return;
    }
    floor_ = space_.history().latest_seen_revision();
    if (lease_.value != 0 && valid_until_ <= space_.now()) {
        if (space_.one_in(4)) {
            revoke();
            return;
        }
        drop();
    }
    if (lease_.value == 0) {
        grant();
        return;
    }

    enum Action { kRevoke, kVanish, kAcquire, kKeepAlive, kRead };
    const Action action = draw_case<Action>(
        space_.random(), {{kRevoke, 1}, {kVanish, 1}, {kAcquire, 10}, {kKeepAlive, 7}, {kRead, 1}});
    if (action == kRevoke) {
        revoke();
        return;
    }
    if (action == kVanish) {
        drop();
        wake_between(0s, 4s);
        return;
    }
    if (action == kAcquire && !owns_) {
        acquire();
        return;
    }
    if (action == kRead) {
        read();
        return;
    }
    keep_alive();
}

void LeaseClient::grant() {
    operation_ = Operation::kGranting;
    Request request;
    request.command.request =
        store::LeaseGrantRequest{{own_id_ ? static_cast<std::int64_t>(id_) + 1 : 0}, kTtlSeconds};
    space_.call(id_, std::move(request));
}

void LeaseClient::acquire() {
    operation_ = Operation::kAcquiring;
    store::TxnRequest txn;
    store::Compare compare;
    compare.range = {kGuarded, {}};
    compare.target = store::Compare::Target::kCreate;
    txn.compare.push_back(std::move(compare));
    store::PutRequest put;
    put.key = kGuarded;
    put.value = name();
    put.lease = lease_;
    txn.success.emplace_back().request = put;
    put.key = "member/" + std::to_string(id_);
    txn.success.emplace_back().request = put;
    Request request;
    request.command.request = std::move(txn);
    space_.call(id_, std::move(request));
}

void LeaseClient::keep_alive() {
    operation_ = Operation::kKeepingAlive;
    Request request;
    request.kind = Request::Kind::kKeepAlive;
    request.lease = lease_;
    space_.call(id_, std::move(request));
}

void LeaseClient::revoke() {
    operation_ = Operation::kRevoking;
    Request request;
    request.command.request = store::LeaseRevokeRequest{.id = lease_, .expired = false};
    valid_until_ = {};
    drop();
    space_.call(id_, std::move(request));
}

void LeaseClient::read() {
    operation_ = Operation::kReading;
    Request request;
    request.kind = Request::Kind::kRead;
    request.range.range = {kGuarded, {}};
    space_.call(id_, std::move(request));
}

void LeaseClient::on_reply(const Request& request, const Reply& reply) {
    const Operation done = std::exchange(operation_, Operation::kNothing);
    if (request.kind == Request::Kind::kWrite) check_write(space_, request, reply, floor_);
    if (request.kind == Request::Kind::kRead) check_read(space_, request, reply, floor_);
    if (done == Operation::kGranting) granted(reply);
    if (done == Operation::kAcquiring) acquired(reply);
    if (done == Operation::kKeepingAlive) {
        if (reply.ttl)
            extend(reply.asked, *reply.ttl);
        else
            lost();
    }
    const Duration silence = space_.profile().home_silence;
    if (lease_.value == 0) {
        wake_between(10ms, 300ms);
    } else if (silence <= Duration{}) {
        // A holder that uses only one node (its home) may renew just before its lease ends.
        wake_between(10ms, home_ != 0 ? 1900ms : 700ms);
    } else if (done == Operation::kKeepingAlive) {
        wake_between(silence, 1900ms);
    } else {
        // The holder acquires the key as soon as it can, and goes silent only after a renewal.
        wake_between(10ms, 300ms);
    }
}

// A lease must last for its full TTL, even if it has no key yet.
void LeaseClient::lost() {
    if (valid_until_ > space_.now()) space_.history().violate("the lease of " + name() + " has ended early");
    drop();
}

void LeaseClient::granted(const Reply& reply) {
    const auto* granted = std::get_if<store::LeaseGrantResponse>(&reply.response.body);
    // The client's previous lease still exists. The client waits for it to expire, or sometimes resumes using
    // it.
    if (reply.status == store::Status::kLeaseExists && space_.one_in(3))
        lease_ = {static_cast<std::int64_t>(id_) + 1};
    if (reply.status != store::Status::kOk || granted == nullptr) return;
    lease_ = granted->id;
    extend(reply.asked, granted->ttl_seconds);
}

void LeaseClient::acquired(const Reply& reply) {
    const auto* txn = std::get_if<store::TxnResponse>(&reply.response.body);
    if (reply.status == store::Status::kLeaseNotFound) lost();
    if (reply.status != store::Status::kOk || txn == nullptr || !txn->succeeded) return;
    owns_ = true;
    if (space_.cluster().tracing() && holds()) space_.cluster().note(0, name() + " holds");
}

}  // namespace outrider::sim
