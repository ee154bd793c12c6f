#include "tests/sim/history.h"

#include <algorithm>

#include <xxhash.h>

#include "control/api/command.h"
#include "control/store/snapshot.h"

namespace outrider::sim {
namespace {

constexpr std::uint64_t kStateEvery = 16;

std::uint64_t digest(store::Store& store) {
    store::SnapshotWriter writer(store);
    std::string bytes;
    while (writer.next(bytes)) {
    }
    return XXH3_64bits(bytes.data(), bytes.size());
}

}  // namespace

void History::committed(const raft::Entry& entry) {
    const std::uint64_t index = entry.index.value;
    if (index <= store_.applied_index()) return;
    if (entry.type == raft::EntryType::kCommand) {
        const auto command = api::decode_command(*entry.command.data);
        if (!command.ok()) {
            violate("an entry is no command: " + command.error().message);
            return;
        }
        take(*command, store_.apply(index, *command));
    } else {
        store_.skip(index);
    }
    revisions_.resize(index + 1, store_.revision());
    if (index % kStateEvery == 0) states_[index] = digest(store_);
}

void History::compare(std::uint32_t node, store::Store& store) {
    const std::uint64_t index = store.applied_index();
    if (index >= revisions_.size()) {
        violate("node " + std::to_string(node) + " has applied what is not committed");
        return;
    }
    const bool same = store.revision() == revisions_[index];
    const auto state = store.collecting() ? states_.end() : states_.find(index);
    if (same && (state == states_.end() || state->second == digest(store))) return;
    violate("node " + std::to_string(node) + " has another state after entry " + std::to_string(index) +
            " than the log makes");
}

void History::take(const store::Command& command, const store::Store::Applied& applied) {
    if (command.session.value != 0 && !applied.replayed &&
        applied.response.status != store::Status::kSessionUnknown &&
        !effective_.emplace(command.session.value, command.sequence).second) {
        violate("command " + std::to_string(command.sequence) + " of session " +
                std::to_string(command.session.value) + " took effect twice");
    }
    for (const store::Record* record : applied.events) {
        Change change{record->key_value(), record->fields().sub};
        if (change.kv.mod_revision != revision_ + 1) violate("a change has not the next revision");
        keys_[change.kv.key].push_back(changes_.size());
        changes_.push_back(std::move(change));
    }
    if (!applied.events.empty()) revision_ = revision_ + 1;
    if (store_.revision() != revision_) violate("the revision does not rise with the changes, one by one");
    compacted_ = std::max(compacted_, store_.compacted());
}

std::span<const History::Change> History::changes(store::Revision revision) const {
    const auto below = [](const Change& change, store::Revision r) { return change.kv.mod_revision < r; };
    const auto begin = std::lower_bound(changes_.begin(), changes_.end(), revision, below);
    const auto end = std::lower_bound(begin, changes_.end(), revision + 1, below);
    return {begin, end};
}

const store::KeyValue* History::at(const std::string& key, store::Revision revision) const {
    const auto places = keys_.find(key);
    if (places == keys_.end()) return nullptr;
    const auto above = [this](store::Revision r, std::size_t place) {
        return r < changes_[place].kv.mod_revision;
    };
    const auto it = std::upper_bound(places->second.begin(), places->second.end(), revision, above);
    if (it == places->second.begin()) return nullptr;
    const store::KeyValue& kv = changes_[*std::prev(it)].kv;
    return kv.version == 0 ? nullptr : &kv;
}

std::vector<store::KeyValue> History::range(const store::KeyRange& range, store::Revision revision) const {
    std::vector<store::KeyValue> found;
    for (auto it = keys_.lower_bound(range.key); it != keys_.end() && range.contains(it->first); ++it) {
        if (const store::KeyValue* kv = at(it->first, revision)) found.push_back(*kv);
    }
    return found;
}

}  // namespace outrider::sim
