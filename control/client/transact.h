// Sends the transactions of control/rollout, whose pure cores know the store's plain values and no protobuf.
#pragma once

#include <functional>

#include "control/client/client.h"
#include "control/rollout/keys.h"

namespace outrider::client {

// After an error the transaction may have taken effect, or may still do so. A transaction may be sent twice,
// so each write must compare what it changes. The error kNotFound means that a put names an unknown lease.
CallId transact(Client& client, const store::TxnRequest& txn, Duration timeout,
                std::function<void(const Result<rollout::TxnResult>&)> done);

}  // namespace outrider::client
