#include "control/client/transact.h"

#include "control/api/convert.h"
#include "control/api/errors.h"

namespace outrider::client {

CallId transact(Client& client, const store::TxnRequest& txn, Duration timeout,
                std::function<void(const Result<rollout::TxnResult>&)> done) {
    v3::TxnRequest request;
    api::to_proto(txn, request);
    CallOptions options;
    options.timeout = timeout;
    options.repeatable = true;

    return client.call(request, options, [done = std::move(done)](const Reply<v3::TxnResponse>& reply) {
        if (!reply.ok()) {
            const bool refused = reply.outcome == Outcome::kRefused;
            const bool not_found = refused && reply.code == static_cast<int>(api::Code::kNotFound);
            Error error{(refused ? "the control plane rejected the request: "
                                 : "the control plane is not responding: ") +
                        reply.reason};
            if (not_found) error.code = Error::Code::kNotFound;
            if (reply.secret_refused) error.code = Error::Code::kSecretRefused;
            done(error);
            return;
        }
        // Without this check, an empty response would look like a service that has no keys.
        if (reply.body.header().revision() < 1) {
            done(Error{reply.endpoint + " sent a response without a revision"});
            return;
        }

        rollout::TxnResult result{{reply.body.header().revision()}, {}};
        for (const auto& response : reply.body.responses()) {
            for (const v3::KeyValue& kv : response.response_range().kvs())
                result.keys.push_back({kv.key(),
                                       {kv.create_revision()},
                                       {kv.mod_revision()},
                                       kv.version(),
                                       kv.value(),
                                       {kv.lease()}});
        }
        done(std::move(result));
    });
}

}  // namespace outrider::client
