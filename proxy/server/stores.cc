#include "proxy/server/stores.h"

#include "filters/idempotency/open_store.h"

namespace outrider::proxy {

Result<void> Stores::check(const std::vector<config::StoreSettings>& wanted) const {
    for (const config::StoreSettings& settings : wanted) {
        const auto it = stores_.find(settings.name);
        if (it == stores_.end() || it->second.settings == settings) continue;
        // Another store changes this one's default, if both share a memory limit.
        const Bytes before = it->second.settings.max_memory;
        const std::string which = before == settings.max_memory
                                      ? ""
                                      : " (max_memory would go from " + to_string(before) + " to " +
                                            to_string(settings.max_memory) + ")";
        return Error{"store." + settings.name +
                     ": a store that is open cannot be changed by a reload; restart outrider" + which};
    }
    return {};
}

Result<void> Stores::open(const std::vector<config::StoreSettings>& wanted) {
    std::map<std::string, Entry> opened;
    for (const config::StoreSettings& settings : wanted) {
        if (stores_.contains(settings.name)) continue;
        const unsigned shard = metrics_.shards() - 1;
        idempotency::StoreMetrics metrics = idempotency::store_metrics(metrics_, settings.name, shard);
        if (settings.kind == config::StoreKind::kLog)
            metrics.wal_sync = idempotency::wal_sync_histogram(metrics_, settings.name, shard);
        auto store = idempotency::open_store(settings, loop_, metrics);
        if (!store) return store.error();  // it names the store
        opened[settings.name] = {settings, std::move(*store)};
    }
    stores_.merge(opened);
    return {};
}

std::shared_ptr<idempotency::Store> Stores::find(const std::string& name) const {
    const auto it = stores_.find(name);
    return it == stores_.end() ? nullptr : it->second.store;
}

std::uint64_t Stores::backlog() const {
    std::uint64_t sum = 0;
    for (const auto& [name, entry] : stores_)
        sum += entry.store->backlog();
    return sum;
}

std::vector<std::string> Stores::names() const {
    std::vector<std::string> out;
    for (const auto& [name, entry] : stores_)
        out.push_back(name);
    return out;
}

}  // namespace outrider::proxy
