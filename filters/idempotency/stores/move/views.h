// Shows operators each key once while keys move to another store, although the key has an original and a
// copy (two_store_client.h). A view is a Store for the admin API, on the main thread.
//
//   * The view of the new store applies each resolution to the key's copy too.
//   * The view of the previous store hides the copies that say the same as their originals. It shows any
//     other copy, because that one can block a retry on its own, and must be resolved on its own.
//   * That view refuses to resolve a void copy (void_copy.h) as executed, because the verdict would not hold.
#pragma once

#include <memory>

#include "filters/idempotency/stores/response_codec.h"
#include "filters/idempotency/stores/store.h"

namespace outrider::idempotency {

// The pointers are weak, because a store may call back while it is being destroyed.
struct StorePair {
    std::weak_ptr<Store> store;
    std::weak_ptr<Store> previous;
    ResponseCodec codec{};
    ResponseCodec previous_codec{};
};

// Both stores must be open. A view keeps its own store open.
std::shared_ptr<Store> view_of_new_store(std::shared_ptr<const StorePair> pair);
std::shared_ptr<Store> view_of_previous_store(std::shared_ptr<const StorePair> pair);

}  // namespace outrider::idempotency
