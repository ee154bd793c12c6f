// Sends a transaction for control/rollout. The pure cores there use the store's plain types, so transact()
// converts to protobuf and back.
#pragma once

#include <functional>

#include "control/client/client.h"
#include "control/rollout/keys.h"

namespace outrider::client {

// Calls `done` within `timeout`, with the store's revision and all keys that the transaction read. The
// returned id is for Client::cancel().
//
// The transaction may be sent twice, so each write must be guarded by a comparison. After an error the
// transaction may have taken effect, or may still do so. The code kNotFound means that a put names an unknown
// lease, and kSecretRefused that the secret is missing or wrong.
CallId transact(Client& client, const store::TxnRequest& txn, Duration timeout,
                std::function<void(const Result<rollout::TxnResult>&)> done);

}  // namespace outrider::client
