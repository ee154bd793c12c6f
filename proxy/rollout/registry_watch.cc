#include "proxy/rollout/registry_watch.h"

namespace outrider::proxy {
namespace {

constexpr Duration kRegistryPatience = std::chrono::seconds(2);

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
          [this](const std::string& reason) { on_trouble(reason); }) {
    loop_.schedule(*this, kRegistryPatience);
}

void RegistryWatch::on_update(const client::WatchUpdate& update) {
    for (const client::v3::Event& event : update.events) {
        auto& known = registrations_[event.kv().key()];
        // Discovery must see "not ready" before the key goes. Otherwise the instance counts as lost, and may be spared.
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

void RegistryWatch::on_trouble(const std::string& reason) {
    if (trouble_.empty()) loop_.schedule(*this, kRegistryPatience);
    trouble_ = reason;
}

// A watch that resumes without news tells nothing, so a timer looks for the end of the trouble.
void RegistryWatch::on_timeout(Instant) {
    const uv::Loop::Event event(loop_);
    if (watch_.streaming()) {
        trouble_.clear();
        return publish();
    }
    discovery_.set_failure(config::DiscoverKind::kRegistry, service_,
                           "cannot watch the registry: " + trouble_);
    loop_.schedule(*this, kRegistryPatience);
}

}  // namespace outrider::proxy
