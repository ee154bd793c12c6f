#include "proxy/rollout/seen_key.h"

#include <utility>

#include "control/client/transact.h"

namespace outrider::proxy {
namespace {
using namespace std::chrono_literals;

constexpr Duration kSeenCallTimeout = 4s;
constexpr Duration kSeenRetry = 5s;

}  // namespace

void SeenKey::keep(Instant now, store::LeaseId registered, const rollout::Registration& registration) {
    if (registered.value == 0) written_for_ = {};
    if (ended_ || registered == written_for_ || now < not_before_) return;
    const auto start_over = [this](bool lease_lost) {
        written_for_ = {};
        not_before_ = control_.loop().now() + kSeenRetry;
        if (lease_lost) lease_.reset();
    };
    if (!lease_) {
        lease_.emplace(control_, client::LeaseOptions{rollout::kSeenLease / 1s}, changed_,
                       [start_over](const std::string&) { start_over(/*lease_lost=*/true); });
    }
    if (!lease_->held()) return;

    written_for_ = registered;
    using Compare = store::Compare;
    const Compare still_registered{
        {registry_key_, {}}, Compare::Target::kLease, Compare::Result::kEqual, registered.value, {}};
    const store::TxnRequest txn{.compare = {still_registered},
                                .success = {rollout::put(key_, rollout::encode(registration), lease_->id())},
                                .failure = {}};
    client::transact(control_, txn, kSeenCallTimeout, [start_over](const Result<rollout::TxnResult>& reply) {
        // A control plane that was restored from a backup does not know the lease. Start over now, because
        // the next renewal may be 20 minutes away.
        if (!reply) start_over(reply.error().code == Error::Code::kNotFound);
    });
}

void SeenKey::release() {
    if (ended_) return;
    ended_ = true;
    if (!lease_) return;

    releasing_ = true;
    lease_->release([this](bool) {
        releasing_ = false;
        changed_();
    });
}

void SeenKey::close() {
    ended_ = true;
    lease_.reset();
}

}  // namespace outrider::proxy
