// Estimates how many records a transaction visits, before the transaction is proposed.
//
// kTxnScanCharge bounds only the live keys that a transaction scans, because all members must agree on the
// count, and they collect garbage at different times. A scan also passes deleted keys, older versions and the
// transaction's own puts. With tens of thousands of nested scans, those would stall every member.
//
// Sorting is charged only here too. A member of an earlier release would not charge it when it applies the
// log.
#pragma once

#include <cstdint>

#include "control/store/key_index.h"
#include "control/store/types.h"

namespace outrider::store {

// Returns true if the operations of all branches together visit more than `records_max` records. The check
// visits at most that many records itself. It returns false for a transaction that sorts nothing, and has no
// more operations than `limits` allow without nesting.
bool scans_more_than(std::uint64_t records_max, const TxnRequest& txn, const KeyIndex& index,
                     const Limits& limits);

}  // namespace outrider::store
