// Calls the Kubernetes API server as the pod's service account, by HTTP/1.1 and JSON. Runs on the main
// thread.
//
// The server's address comes from KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT. The files `token`,
// `ca.crt` and `namespace` are in /var/run/secrets/kubernetes.io/serviceaccount, or in the directory that
// OUTRIDER_SERVICE_ACCOUNT_DIR names.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include <nlohmann/json.hpp>

#include "base/http2/fetch.h"
#include "base/result.h"
#include "base/uv/loop.h"

namespace outrider::kubernetes {

// Describes one kind of object in one namespace, and the rule of a Role that outrider needs for it.
struct Resource {
    std::string group;   // "coordination.k8s.io"; the version is v1
    std::string plural;  // "leases"
    std::string ns;
    std::string name{};  // of the only object that the rule must cover; empty: all
    std::string verbs;   // "get, watch, create, update"

    // Returns "/apis/GROUP/v1/namespaces/NS/PLURAL".
    std::string collection() const;
};

struct Reply {
    int status = 0;       // 0: no complete response, so a write may still take effect
    nlohmann::json body;  // with 2xx always an object, whose members may have any type
    // Empty with 2xx. Otherwise says what happened, for a log or an alert; with 403, which rule to add.
    std::string failure{};
};

class Api {
  public:
    // Fails outside a pod, and in a pod that mounts no token. The message says what to change.
    static Result<std::shared_ptr<Api>> open(uv::Loop& loop);

    const std::string& own_namespace() const;

    // Sends one request, and never retries. `path` follows resource.collection(): "/ledger" or "?limit=1".
    // An empty `body` is not sent. Destroying the handle cancels the call.
    http::Fetch call(const Resource& resource, std::string method, const std::string& path, std::string body,
                     Duration timeout, std::function<void(Reply&)> done);

    // Watches the objects that `selector` names, such as "fieldSelector=metadata.name%3Dledger", for changes
    // after `version`. `on_event` gets the type (ADDED, MODIFIED or DELETED) and the object. Every watch ends
    // within some minutes, often because `version` is too old. Then the caller reads the objects again and
    // starts another watch. `on_end` gets an empty text for such a normal end, and otherwise the failure.
    // Both callbacks may destroy the handle.
    http::Fetch watch(const Resource& resource, const std::string& selector, const std::string& version,
                      std::function<void(const std::string& type, const nlohmann::json& object)> on_event,
                      std::function<void(const std::string& failure)> on_end);
};

}  // namespace outrider::kubernetes
