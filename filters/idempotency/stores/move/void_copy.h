// Keeps an exactly-once route exactly-once while its keys move (two_store_client.h defines the terms).
//
// If a sidecar is killed, the new store learns from the missing mark that the request had no effect, and
// grants the key to its retry. The copy in the previous store has an unknown outcome instead, and would
// block that retry. Such a copy is "void". So is the copy of an error, if the new store lets a correction
// replace that error.
#pragma once

#include <functional>
#include <memory>

#include "base/uv/loop.h"
#include "filters/idempotency/stores/store.h"

namespace outrider::idempotency {

// Returns true if `entry` is void, given that the new store has granted an exactly-once claim that `entry`
// blocks. An entry of a replica with the old configuration is never void, and neither is a success.
bool is_void_copy(const KeyView& entry);

// Returns true if the new store grants no further claim while it has `original`, so that its copy never
// becomes void. A claim in flight can still lapse, and a correction can replace a 4xx.
bool blocks_all_retries(const KeyView& original);

// Deletes the entry `id` from `previous` if is_void_copy(). Call this on the thread of `caller`, while
// holding the claim in the new store. `done` runs later on that thread. `main` is the loop that has opened
// the store.
void drop_void_copy(uv::Loop& main, const std::weak_ptr<Store>& previous, const Digest& id, uv::Loop& caller,
                    std::function<void(bool dropped)> done);

}  // namespace outrider::idempotency
