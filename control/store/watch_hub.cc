#include "control/store/watch_hub.h"

#include <algorithm>

#include "base/check.h"

namespace outrider::store {

std::optional<WatchId> WatchHub::add(const Store& store, WatchRequest request) {
    require(!request.empty(), "a watched range can hold a key");
    if (watchers_.size() >= options_.watchers_max) return std::nullopt;
    const WatchId id{++last_id_};
    if (request.range.single())
        by_key_[request.range.key].insert(id);
    else
        by_range_[{request.range.key, request.range.end}].insert(id);

    Watcher& watcher = watchers_[id.value];
    const Revision now = store.revision();
    watcher.next = request.start.value == 0 ? now + 1 : std::max(request.start, Revision{0});
    watcher.synced = watcher.next > now;
    watcher.request = std::move(request);
    if (!watcher.synced) wake(id, watcher);
    return id;
}

void WatchHub::remove(WatchId id) {
    const auto it = watchers_.find(id.value);
    if (it == watchers_.end()) return;

    const KeyRange& range = it->second.request.range;
    if (range.single()) {
        const auto group = by_key_.find(range.key);
        group->second.erase(id);
        if (group->second.empty()) by_key_.erase(group);
    } else {
        const auto group = by_range_.find({range.key, range.end});
        group->second.erase(id);
        if (group->second.empty()) by_range_.erase(group);
    }
    future_watchers_.erase({it->second.request.start, id});
    watchers_.erase(it);  // next_ready() skips removed ids
}

void WatchHub::wake(WatchId id, Watcher& watcher) {
    if (watcher.ready) return;
    watcher.ready = true;
    ready_.push_back(id);
}

void WatchHub::wake(WatchId id) {
    if (const auto it = watchers_.find(id.value); it != watchers_.end()) wake(id, it->second);
}

void WatchHub::wake_future_watchers(Revision reached) {
    while (!future_watchers_.empty() && future_watchers_.begin()->first <= reached + 1) {
        wake(future_watchers_.begin()->second);
        future_watchers_.erase(future_watchers_.begin());
    }
}

bool WatchHub::up_to_date(const Store& store, WatchId id) const {
    const Watcher& watcher = watchers_.at(id.value);
    return watcher.synced && watcher.request.start <= store.revision() + 1;
}

bool WatchHub::wants(const Watcher& watcher, const Record& record) {
    return record.tombstone() ? !watcher.request.no_delete : !watcher.request.no_put;
}

void WatchHub::wake_for_change(const Record& record, const Ids& ids) {
    for (const WatchId id : ids) {
        Watcher& watcher = watchers_.at(id.value);
        // Skip a watcher that is already behind (not synced). It will find this change when it
        // reads the history.
        if (!watcher.synced || !wants(watcher, record)) continue;
        if (record.mod() < watcher.next) continue;
        watcher.synced = false;
        watcher.next = record.mod();
        watcher.next_sub = record.fields().sub;
        wake(id, watcher);
    }
}

void WatchHub::applied(std::span<const Record* const> events) {
    for (const Record* record : events) {
        key_.assign(record->fields().key);
        if (const auto group = by_key_.find(key_); group != by_key_.end())
            wake_for_change(*record, group->second);
        for (const auto& [range, ids] : by_range_) {
            if (key_ < range.first) break;  // sorted by range start
            const bool unbounded = range.second.size() == 1 && range.second[0] == '\0';
            if (unbounded || key_ < range.second) wake_for_change(*record, ids);
        }
    }
    if (!events.empty()) wake_future_watchers(events.back()->mod());
}

void WatchHub::restored(Revision before, const Store& store) {
    for (auto& [id, watcher] : watchers_) {
        // A synced watcher has seen everything up to `before`, so it continues after that revision, unless it
        // asked to start at an even later one.
        if (watcher.synced) watcher.next = std::max(watcher.next, before + 1);
        watcher.synced = watcher.next > store.revision();
        if (!watcher.synced) wake({id}, watcher);
    }
    wake_future_watchers(store.revision());
}

std::optional<WatchId> WatchHub::next_ready() {
    while (!ready_.empty()) {
        const WatchId id = ready_.front();
        ready_.pop_front();
        const auto it = watchers_.find(id.value);
        if (it == watchers_.end()) continue;
        it->second.ready = false;
        return id;
    }
    return std::nullopt;
}

WatchBatch WatchHub::poll(const Store& store, WatchId id) {
    WatchBatch batch;
    batch.revision = store.revision();
    const auto it = watchers_.find(id.value);
    if (it == watchers_.end()) return batch;

    Watcher& watcher = it->second;
    if (!watcher.synced && watcher.next < store.compacted()) {
        batch.kind = WatchBatch::Kind::kCancelled;
        batch.compacted = store.compacted();
        remove(id);
        return batch;
    }

    if (!watcher.synced) batch = read_history(store, id, watcher);
    if (batch.kind == WatchBatch::Kind::kEvents) watcher.quiet = false;

    if (!watcher.progress_owed) return batch;
    if (!up_to_date(store, id)) {
        if (watcher.synced) future_watchers_.emplace(watcher.request.start, id);
    } else if (batch.kind == WatchBatch::Kind::kNothing) {
        batch.kind = WatchBatch::Kind::kProgress;
        watcher.progress_owed = false;
    } else {
        wake(id, watcher);
    }
    return batch;
}

// Collects an unsynced watcher's events, up to the limits of one batch. The watcher becomes synced at the end
// of the history.
WatchBatch WatchHub::read_history(const Store& store, WatchId id, Watcher& watcher) {
    WatchBatch batch;
    batch.revision = store.revision();
    const std::deque<Record*>& history = store.history();
    const std::size_t size = history.size();
    std::size_t i = store.history_position(watcher.next);
    while (i < size && history[i]->mod() == watcher.next && history[i]->fields().sub < watcher.next_sub)
        ++i;

    std::size_t bytes = 0;
    std::size_t scanned = 0;
    Revision last_event_revision;
    for (; i < size; ++i) {
        const Record* record = history[i];
        const Record::Fields fields = record->fields();
        const bool wanted = watcher.request.range.contains(fields.key) && wants(watcher, *record);
        const bool same_revision = !batch.events.empty() && record->mod() == last_event_revision;
        // The events of one revision normally stay in one batch. Split them only if the watcher accepts
        // fragments and wants this change, which guarantees that the next fragment is not empty.
        const bool may_stop = !same_revision || (watcher.request.fragment && wanted);
        if (may_stop && (bytes >= options_.batch_bytes || scanned >= options_.scan_max)) break;
        ++scanned;
        if (!wanted) continue;

        const Record* prev = watcher.request.prev_kv ? record->prev() : nullptr;
        if (prev != nullptr && prev->tombstone()) prev = nullptr;
        batch.events.push_back({record, prev});
        bytes +=
            fields.key.size() + fields.value.size() + (prev != nullptr ? prev->fields().value.size() : 0);
        last_event_revision = record->mod();
    }

    if (!batch.events.empty()) batch.kind = WatchBatch::Kind::kEvents;
    if (i == size) {
        watcher.synced = true;
        watcher.next = store.revision() + 1;
        watcher.next_sub = 0;
    } else {
        watcher.next = history[i]->mod();
        watcher.next_sub = history[i]->fields().sub;
        batch.fragment = !batch.events.empty() && watcher.next == last_event_revision;
        wake(id, watcher);
    }
    return batch;
}

void WatchHub::progress_round() {
    for (auto& [id, watcher] : watchers_) {
        if (watcher.request.progress_notify && watcher.synced && watcher.quiet) {
            watcher.progress_owed = true;
            wake({id}, watcher);
        }
        watcher.quiet = true;
    }
}

void WatchHub::request_progress(WatchId id) {
    const auto it = watchers_.find(id.value);
    if (it == watchers_.end()) return;
    it->second.progress_owed = true;
    wake(id, it->second);
}

}  // namespace outrider::store
