// Builds locks and elections from keys, leases and transactions, as etcd's v3lock and v3election services do.
// Users of etcd's Go `concurrency` package and clients of this API can therefore share a lock.
//
// The functions here only build the store's requests. control/node/api/api_elections.cc runs them.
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
    // The name of the lock or election.
    std::string name;

    store::LeaseId lease;  // 0: the server grants one
    std::string value;

    // Returns NAME/LEASE.
    std::string key() const;
};

// The revisions of a candidate's key after enter(). They differ if an earlier call created the key.
struct Entered {
    store::Revision created;
    store::Revision written;
};

// Returns the transaction that writes the candidate's key. An existing key keeps its place in line. Unlike in
// etcd, even an unchanged value is written, so that a late withdraw() of an earlier call has no effect.
store::TxnRequest enter(const Candidate& candidate);

// Returns the key's revisions from `response`, which must be a successful response to enter().
Entered entered_at(const store::Response& response);

// Returns the transaction that deletes the key of an abandoned call. It deletes nothing if another call with
// the same lease may hold the lock. So the transaction may be repeated, and may arrive at any later time.
store::TxnRequest withdraw(const Candidate& candidate, Entered entered);

// Returns the read of the candidate's predecessor in line. `entered` is the create revision of the
// candidate's key. If the read finds no key, the candidate leads.
store::RangeRequest before(const Candidate& candidate, store::Revision entered);

// Returns the read of the leader's key, which is the oldest key of the election.
store::RangeRequest leader_of(const std::string& name);

// Returns the range of all keys with the prefix NAME/.
store::KeyRange election_range(const std::string& name);

// Builds a transaction that runs `op` only if the key's create revision is still `entered`.
store::TxnRequest if_created_at(const std::string& key, store::Revision entered, store::Op op);

}  // namespace outrider::api
