#include "proxy/rollout/registry_watch.h"

namespace outrider::proxy {
namespace {

constexpr Duration kRegistryTimeout = std::chrono::seconds(2);

client::WatchOptions registry_options(const rollout::Keys& keys) {
    client::WatchOptions options;
    options.cursor.range = rollout::range_of(keys.registry());
    return options;
}

}  // namespace

RegistryWatch::RegistryWatch(client::Client& quorum, const rollout::Keys& keys, Discovery& discovery)
    : loop_(quorum.loop()),
      discovery_(discovery),
      service_(keys.service),
      watch_(
          quorum, registry_options(keys), [this](const client::WatchUpdate& update) { on_update(update); },
          [this](const std::string& reason) { on_error(reason); }) {
    loop_.schedule(*this, kRegistryTimeout);
}

void RegistryWatch::on_update(const client::WatchUpdate& update) {
    for (const client::v3::Event& event : update.events) {
        auto& known = registrations_[event.kv().key()];
        // Discovery must see "not ready" before the key is deleted. Otherwise the instance counts as lost,
        // and a cluster may keep using it.
        if (known && !known->ready && known.modified > published_) publish();
        if (event.type() != client::v3::Event::PUT) {
            registrations_.erase(event.kv().key());
            continue;
        }
        rollout::decode(event.kv().value(), known.value);
        known.modified = {event.kv().mod_revision()};
    }
    publish();
}

void RegistryWatch::publish() {
    policy::Instances instances;
    std::map<std::string_view, store::Revision> newest;
    published_ = {};
    for (const auto& [key, registration] : registrations_) {
        published_ = std::max(published_, registration.modified);
        // A new pod may have the address of a dead one whose lease still runs.
        store::Revision& seen = newest[registration->address];
        if (registration.modified < seen) continue;
        seen = registration.modified;
        instances[registration->address] = registration->ready;
    }
    discovery_.set_instances(config::DiscoverKind::kRegistry, service_, instances);
}

void RegistryWatch::on_error(const std::string& reason) {
    if (error_.empty()) loop_.schedule(*this, kRegistryTimeout);
    error_ = reason;
}

// A watch that resumes without new events calls no callback, so a timer checks for recovery.
void RegistryWatch::on_timeout(Instant) {
    if (watch_.streaming()) {
        error_.clear();
        return publish();
    }
    discovery_.set_failure(config::DiscoverKind::kRegistry, service_, "cannot watch the registry: " + error_);
    loop_.schedule(*this, kRegistryTimeout);
}

}  // namespace outrider::proxy
