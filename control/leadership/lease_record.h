// Reads and writes a Kubernetes Lease (coordination.k8s.io/v1) as LeaseElection uses it. Pure.
//
//   spec.holderIdentity          NODE_0123456789abcdef: the node's name, and a random number of the process
//   spec.leaseDurationSeconds    how long the others wait after they have seen a change
//   spec.renewTime               only makes each renewal a change; no member reads it
//   outrider/token               annotation: the highest fencing token so far
//   outrider/address             annotation: the holder's guarded listener
//   outrider/announcement        annotation: the holder's identity, a space, and its announcement.h
//   outrider/released            annotation: the Lease's uid, once the holder has stopped leading
//   outrider/successor           annotation: "wanted" or "wanted-with-store", then a volunteer's identity
//   outrider/secret              annotation: the group's secret, unless the holder's file has one
//   outrider/workload            annotation: the only workload whose pods may use the Lease
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include <nlohmann/json_fwd.hpp>

#include "base/time.h"
#include "control/leadership/message.h"

namespace outrider::leadership {

// Holds the fields above, for one version of the Lease.
struct LeaseRecord {
    std::string uid{};      // empty: no Lease exists
    std::string version{};  // the opaque resourceVersion
    std::string holder{};   // empty: none
    Duration lease{};       // whole seconds; 0: unknown
    // encode_lease() writes this time, but decode_lease() does not read it.
    WallTime renewed{};
    Token token = 0;
    std::string host{};  // an IP address
    std::uint16_t port = 0;

    // True only after a holder's own release. A Lease that was created, emptied or copied by hand also has no
    // holder, but a member may still lead.
    bool released = false;
    std::string successor{};
    std::string secret{};

    // Holds the JSON text that was read, so that a write keeps the labels and annotations of other programs.
    std::string object{};
    std::string workload{};

    // Is empty unless the present holder wrote it.
    std::string announcement{};
};

// Returns the holderIdentity of a sidecar. `process` is a random number of its process.
std::string holder_identity(const std::string& node, std::uint64_t process);

// Returns the node's name in a holderIdentity. Returns an empty string if holder_identity() did not
// make that identity.
std::string node_of_holder(const std::string& identity);

// Returns the name of a pod's workload: the pod's name without its last `suffixes` parts, which dashes
// separate. A Deployment appends two parts.
std::string workload_of_pod(std::string pod, std::uint64_t suffixes);

// Returns nullopt if the object has no uid or no version, or is nested too deeply. A malformed field counts
// as absent.
std::optional<LeaseRecord> decode_lease(const nlohmann::json& object);

// Returns the body of a PUT for the Lease `name`. If the record has a uid, the PUT is a compare-and-swap.
// Otherwise the PUT can only create the Lease.
std::string encode_lease(const LeaseRecord& record, const std::string& name);

}  // namespace outrider::leadership
