// Searches a store of idempotency keys for an operator, and describes the entries. Runs on the main thread.
//
// A search takes one step of Store::list() at a time, so requests are served between the steps. A callback
// runs later, exactly once. A label comes from a client, so it may hold any bytes.
#pragma once

#include <cstddef>
#include <functional>
#include <limits>
#include <memory>
#include <string>
#include <string_view>

#include "base/result.h"
#include "filters/idempotency/store.h"
#include "proxy/admin/admin_reply.h"

namespace outrider::proxy {

struct KeySearch {
    idempotency::KeyQuery query;
    std::string route{};  // empty: any
    // The search stops after the step that reaches either bound.
    std::size_t keys_max = 1000;
    std::size_t steps_max = std::numeric_limits<std::size_t>::max();
};

// The page holds no entry twice. Its cursor is empty if the search has reached the store's end.
void search_keys(const std::shared_ptr<idempotency::Store>& store, KeySearch search,
                 std::function<void(Result<idempotency::KeyPage>)> done);

// Finds the entry whose id is `name`, or else the entries whose client sent `name` as its key. The id comes
// first, so that no client can make another entry's id ambiguous. Many matches are cut off at about 100.
void find_entries(const std::shared_ptr<idempotency::Store>& store, const std::string& name,
                  const std::string& route, std::function<void(Result<idempotency::KeyPage>)> done);

Json entry_json(const std::string& store, const idempotency::KeyView& entry);
// Names an entry in one line of printable ASCII, for logs and alerts.
std::string entry_text(const idempotency::KeyView& entry);
std::string_view cause_text(idempotency::UnknownReason why);

}  // namespace outrider::proxy
