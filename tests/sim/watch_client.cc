#include "tests/sim/watch_client.h"

#include <algorithm>

#include "tests/base/draw.h"
#include "tests/sim/key_space.h"
#include "tests/sim/kv_client.h"
#include "tests/sim/linearizability.h"

namespace outrider::sim {
using namespace std::chrono_literals;
using Kind = store::WatchBatch::Kind;

void WatchClient::begin(std::uint32_t id) {
    id_ = id;
    Random& random = space_.random();
    enum Range { kOneKey, kWholeStore, kSomeKeys, kPrefix };
    switch (draw_case<Range>(random, {{kOneKey}, {kWholeStore}, {kSomeKeys}, {kPrefix}})) {
        case kOneKey:
            request_.range = {KvClient::key(random.below(KvClient::kKeys)), {}};
            break;
        case kWholeStore:
            request_.range = {std::string(1, '\0'), std::string(1, '\0')};
            break;
        case kSomeKeys:
            request_.range = {KvClient::key(random.below(3)), KvClient::key(3 + random.below(3))};
            break;
        case kPrefix:
            request_.range = KvClient::prefix();
    }
    request_.prev_kv = space_.one_in(2);
    request_.progress_notify = space_.one_in(2);
    request_.fragment = space_.one_in(2);
    request_.no_put = space_.one_in(8);
    request_.no_delete = !request_.no_put && space_.one_in(8);
    space_.wake_at(id_, space_.now() + space_.cluster().between(0s, 1s), kOpen);
    space_.wake_at(id_, space_.now() + space_.cluster().between(0s, space_.profile().watch_break), kBreak);
    space_.wake_at(id_, space_.now() + space_.cluster().between(0s, 1s), kAskProgress);
}

void WatchClient::turn(std::uint64_t what) {
    switch (what % kTurnKinds) {
        case kOpen:
            if (node_ == 0 && !space_.calling(id_)) open();
            return;
        case kBreak:
            // After the faults, the client reconnects only while it is missing a change: its node may have
            // been removed from the cluster.
            if (node_ != 0 && (space_.injects_faults() || !idle())) {
                disconnect();
                open_soon();
            }
            space_.wake_at(id_,
                           space_.now() + (space_.injects_faults()
                                               ? space_.cluster().between(1ms, space_.profile().watch_break)
                                               : 300ms),
                           kBreak);
            return;
        case kAskProgress:
            if (node_ != 0 && space_.cluster().responsive(node_)) space_.ask_progress(node_, stream_);
            space_.wake_at(id_, space_.now() + space_.cluster().between(1ms, 1s), kAskProgress);
            return;
        case kResume:
            if (what / kTurnKinds != resumes_ || !slow_) return;
            slow_ = false;
            if (node_ != 0 && space_.cluster().up(node_)) space_.resume_stream(node_, stream_);
    }
}

// The missing changes have been compacted, so the client rereads its whole range, and watches from that
// revision.
void WatchClient::reread() {
    floor_ = space_.history().latest_seen_revision();
    Request request;
    request.kind = Request::Kind::kRead;
    request.range.range = request_.range;
    space_.call(id_, std::move(request));
}

void WatchClient::open() {
    if (compacted_) {
        reread();
        return;
    }
    const std::uint32_t node = space_.cluster().some_node();
    if (!space_.cluster().responsive(node)) {
        open_soon();
        return;
    }
    const store::Revision now = space_.cluster().running(node).store().revision();
    store::WatchRequest request = request_;
    if (!started_) {
        started_ = true;
        // The watch starts now, in the past, or in the future.
        constexpr std::int64_t kAhead = 5;
        const auto revision_max = static_cast<std::uint64_t>(now.value + kAhead);
        next_ = space_.one_in(3)
                    ? now + 1
                    : store::Revision{1 + static_cast<std::int64_t>(space_.random().below(revision_max))};
        if (next_ != now + 1 || space_.one_in(2)) request.start = next_;
    } else {
        request.start = next_;
    }
    start_ = next_;
    skip_to(next_);
    const auto id = space_.open_stream(node, *this, std::move(request));
    if (!id) {
        open_soon();
        return;
    }
    node_ = node;
    stream_ = *id;
    slow_ = false;
    if (space_.cluster().tracing()) {
        space_.cluster().note(node,
                              "watcher " + std::to_string(id_) + " from " + std::to_string(next_.value));
    }
}

void WatchClient::open_soon() {
    space_.wake_at(id_, space_.now() + space_.cluster().between(0ms, 100ms), kOpen);
}

void WatchClient::disconnect() {
    if (space_.cluster().up(node_)) space_.close_stream(node_, stream_);
    node_ = 0;
    slow_ = false;
    // The fragments of an incomplete revision are discarded with the connection.
    skip_to(next_);
}

void WatchClient::crashed(std::uint32_t node) {
    if (node_ != node) return;
    node_ = 0;
    slow_ = false;
    skip_to(next_);
    open_soon();
}

void WatchClient::healed() {
    if (!slow_) return;
    slow_ = false;
    if (node_ != 0 && space_.cluster().up(node_)) space_.resume_stream(node_, stream_);
}

bool WatchClient::idle() const {
    return started_ && !compacted_ && next_wanted(place_) == space_.history().changes().size();
}

void WatchClient::skip_to(store::Revision next) {
    const auto& changes = space_.history().changes();
    const auto it = std::lower_bound(
        changes.begin(), changes.end(), next,
        [](const History::Change& change, store::Revision r) { return change.kv.mod_revision < r; });
    place_ = static_cast<std::size_t>(it - changes.begin());
}

bool WatchClient::wants(const store::KeyValue& kv) const {
    const bool filtered = kv.version == 0 ? request_.no_delete : request_.no_put;
    return !filtered && kv.mod_revision >= start_ && request_.range.contains(kv.key);
}

std::size_t WatchClient::next_wanted(std::size_t place) const {
    const auto& changes = space_.history().changes();
    while (place < changes.size() && !wants(changes[place].kv))
        ++place;
    return place;
}

void WatchClient::receive(const store::WatchBatch& batch, const store::Store& store) {
    Cluster& cluster = space_.cluster();
    if (space_.injects_faults() && space_.profile().reply_loss > 0 &&
        space_.random().unit() < space_.profile().reply_loss) {
        // The connection broke while the batch was in transit.
        if (batch.kind != Kind::kCancelled) space_.close_stream(node_, stream_);
        node_ = 0;
        skip_to(next_);
        open_soon();
        return;
    }
    if (batch.kind == Kind::kCancelled) {
        node_ = 0;
        if (next_ >= batch.compacted) violate("is cancelled though nothing that it lacks is gone");
        skip_to(next_);
        if (cluster.tracing()) cluster.note(node_, "watcher " + std::to_string(id_) + " is cancelled");
        compacted_ = true;
        open_soon();
        return;
    }
    take(batch, store);
    if (space_.injects_faults() && space_.random().unit() < space_.profile().watch_slow) {
        slow_ = true;
        ++resumes_;
        space_.wake_at(id_, space_.now() + cluster.between(1ms, 500ms), kResume + resumes_ * kTurnKinds);
    }
}

void WatchClient::take(const store::WatchBatch& batch, const store::Store& store) {
    if (batch.kind == Kind::kProgress) {
        const std::size_t next = next_wanted(place_);
        const auto& changes = space_.history().changes();
        if (next < changes.size() && changes[next].kv.mod_revision <= batch.revision)
            violate("is told that all up to " + std::to_string(batch.revision.value) +
                    " was delivered, but it lacks " + std::to_string(changes[next].kv.mod_revision.value));
        // etcd's clients resume after this revision, even if they have seen a later one.
        if (batch.revision + 1 < next_)
            violate("is told of progress to " + std::to_string(batch.revision.value) + ", but is at " +
                    std::to_string(next_.value));
        next_ = batch.revision + 1;
        skip_to(next_);
        return;
    }
    for (const store::WatchBatch::Event& event : batch.events) {
        check_event(event, store);
    }
    const store::Revision last = batch.events.back().record->mod();
    space_.history().record_seen(last);
    next_ = std::max(next_, batch.fragment ? last : last + 1);
    const std::size_t rest = next_wanted(place_);
    const auto& changes = space_.history().changes();
    if (!batch.fragment && rest < changes.size() && changes[rest].kv.mod_revision <= last)
        violate("does not get all of revision " + std::to_string(last.value));
}

void WatchClient::check_event(const store::WatchBatch::Event& event, const store::Store& store) {
    const History& history = space_.history();
    const store::KeyValue got = event.record->key_value();
    const std::size_t expected = next_wanted(place_);
    const auto shown = [](const store::KeyValue& kv) {
        return kv.key + "@" + std::to_string(kv.mod_revision.value);
    };
    if (expected == history.changes().size()) {
        violate("gets " + shown(got) + ", and there is nothing more to get");
        return;
    }
    const store::KeyValue& wanted = history.changes()[expected].kv;
    if (got != wanted) violate("gets " + shown(got) + " instead of " + shown(wanted));
    place_ = expected + 1;
    if (!request_.prev_kv) return;
    const store::KeyValue* before = history.at(got.key, got.mod_revision + -1);
    const bool gone = store.compacted() >= got.mod_revision;
    if (event.prev != nullptr ? before == nullptr || *before != event.prev->key_value()
                              : before != nullptr && !gone)
        violate("gets " + shown(got) + " with another version before it");
}

void WatchClient::on_reply(const Request& request, const Reply& reply) {
    check_read(space_, request, reply, floor_);
    if (reply.revision + 1 < next_) violate("rereads at an older revision");
    next_ = reply.revision + 1;
    compacted_ = false;
    skip_to(next_);
    open_soon();
}

void WatchClient::violate(const std::string& what) {
    space_.history().violate("watcher " + std::to_string(id_) + " " + what);
}

}  // namespace outrider::sim
