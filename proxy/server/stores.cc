#include "proxy/server/stores.h"

#include <algorithm>

#include "base/log.h"
#include "filters/idempotency/factory/open_store.h"

namespace outrider::proxy {

Result<void> Stores::check(const std::vector<config::StoreSettings>& wanted) const {
    for (const config::StoreSettings& settings : wanted) {
        const auto it = stores_.find(settings.name);
        if (it == stores_.end() || it->second.settings == settings) continue;
        if (it->second.removed) {
            return Error{"store." + settings.name +
                         ": the removed store of this name is still in use; reload when the log says that it "
                         "is closed"};
        }
        // Another store changes this one's default, if both share a memory limit.
        const Bytes before = it->second.settings.max_memory;
        const std::string which = before == settings.max_memory
                                      ? ""
                                      : " (max_memory would go from " + to_string(before) + " to " +
                                            to_string(settings.max_memory) + ")";
        return Error{"store." + settings.name +
                     ": a store that is open cannot be changed by a reload; restart outrider" + which +
                     ". Its keys do not move to another path, url or prefix"};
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
    for (auto& entry : stores_)
        entry.second.removed = std::ranges::count(wanted, entry.first, &config::StoreSettings::name) == 0;
    if (stores_.size() > wanted.size()) loop_.schedule(*this, kCloseCheckInterval);
    return {};
}

void Stores::on_timeout(Instant) {
    for (auto it = stores_.begin(); it != stores_.end();) {
        if (it->second.removed && it->second.store.use_count() == 1) {
            const std::string name = it->first;
            it = stores_.erase(it);
            log_info("store {}: closed, because the configuration no longer has it", name);
            continue;
        }
        if (it->second.removed) loop_.schedule(*this, kCloseCheckInterval);
        ++it;
    }
}

std::shared_ptr<idempotency::Store> Stores::find(const std::string& name) const {
    const auto it = stores_.find(name);
    return it == stores_.end() || it->second.removed ? nullptr : it->second.store;
}

void Stores::may_hold_keys(const std::string& name, const std::function<void(bool)>& done,
                           const std::string& cursor, unsigned steps_left) const {
    const auto store = find(name);
    if (!store || steps_left == 0) return done(true);
    store->list({{}, {}, cursor}, [=, this, &loop = loop_](const Result<idempotency::KeyPage>& page) {
        // A store also reports while it is closed, and `done` may open or remove stores.
        loop.post([=, this] {
            if (!page || !page->keys.empty()) return done(true);
            if (page->cursor.empty()) return done(false);
            may_hold_keys(name, done, page->cursor, steps_left - 1);
        });
    });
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
        if (!entry.removed) out.push_back(name);
    return out;
}

}  // namespace outrider::proxy
