// Builds locks and elections from keys, leases and transactions, as etcd's v3lock and v3election services do.
// Users of etcd's Go `concurrency` package and clients of this API can therefore share a lock.
//
// Each candidate writes the key NAME/LEASE (in hexadecimal), attached to its lease. The candidate with the
// oldest key holds the lock, or leads. The others wait until all older keys are deleted. A lock is an
// election whose candidates have no value.
#pragma once

#include <string>

#include "control/store/types.h"

namespace outrider::api {

// The server grants a lease with this TTL when the request names no lease. That lease is never renewed,
// because the client does not know its id.
inline constexpr std::int64_t kCandidateTtlSeconds = 60;

struct Candidate {
    std::string name;
    store::LeaseId lease;  // 0: the server grants one
    std::string value;

    std::string key() const;
};

// The revisions of a candidate's key after enter(). They differ if an earlier call created the key.
struct Entered {
    store::Revision created;
    store::Revision written;
};

// Writes the candidate's key. A key that exists keeps its place in line. Unlike in etcd, the key is written
// even if its value is the same, which voids the withdrawal of every earlier call.
store::TxnRequest enter(const Candidate& candidate);
// Reads the response to enter().
Entered entered_at(const store::Response& response);
// Deletes the key of a call that ended without a result, unless another call with the same lease may hold
// the lock. So the transaction may be repeated, and may arrive at any later time.
store::TxnRequest withdraw(const Candidate& candidate, Entered entered);
// Reads the newest key that is older than the candidate's. An empty result means that the candidate leads.
store::RangeRequest before(const Candidate& candidate, store::Revision entered);
// Reads the leader's key.
store::RangeRequest leader_of(const std::string& name);
// Covers every key of the election.
store::KeyRange election_range(const std::string& name);

// Builds a transaction that runs `op` only if the key's create revision is still `entered`.
store::TxnRequest if_created_at(const std::string& key, store::Revision entered, store::Op op);

}  // namespace outrider::api
