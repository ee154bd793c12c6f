// Calls the Kubernetes API server as the pod's service account, by HTTP/1.1 and JSON. Runs on the main
// thread.
//
// The server's address comes from KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT. The files `token`,
// `ca.crt` and `namespace` are in /var/run/secrets/kubernetes.io/serviceaccount, or in the directory that
// OUTRIDER_SERVICE_ACCOUNT_DIR names. Each call reads the token and the roots again, because kubelet replaces
// them. Each call has its own connection, so a dead connection never delays a later call.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include <nlohmann/json.hpp>

#include "base/http2/fetch.h"
#include "base/result.h"
#include "base/tls/context.h"
#include "base/uv/loop.h"
#include "control/kubernetes/responses.h"

namespace outrider::kubernetes {

class Api {
  public:
    // Fails outside a pod, and in a pod that mounts no token. The message says what to change.
    static Result<std::shared_ptr<Api>> open(uv::Loop& loop);

    const std::string& own_namespace() const { return namespace_; }

    // Sends one request, and never retries. `path` follows resource.collection(): "/ledger" or "?limit=1".
    // An empty `body` is not sent. Destroying the handle cancels the call.
    http::Fetch call(const Resource& resource, std::string method, const std::string& path, std::string body,
                     Duration timeout, std::function<void(Reply&)> done);

    // Watches the objects that `selector` names, such as "fieldSelector=metadata.name%3Dledger", for changes
    // after `version`. `on_event` gets the type (ADDED, MODIFIED or DELETED) and the object. Every watch ends
    // within some minutes, often because `version` is too old. Then the caller reads the objects again and
    // starts another watch. `on_end` gets an empty text for such a normal end, and otherwise the failure.
    // Both callbacks may destroy the handle. A watch may end at once, so the caller must pause between two.
    http::Fetch watch(const Resource& resource, const std::string& selector, const std::string& version,
                      std::function<void(const std::string& type, const nlohmann::json& object)> on_event,
                      std::function<void(const std::string& failure)> on_end);

  private:
    Api(uv::Loop& loop, std::string directory, const std::string& host, std::uint16_t port);
    // After a failure the last good token and roots stay in use.
    Result<void> read_credentials();
    http::Fetch send(http::FetchRequest request, http::FetchSink sink);

    uv::Loop& loop_;
    const std::string directory_;
    const std::string authority_;
    const std::shared_ptr<tls::Identity> roots_ = std::make_shared<tls::Identity>();
    const http::FetchTarget target_;
    std::string namespace_;
    std::string token_;
    std::string roots_text_;
};

}  // namespace outrider::kubernetes
