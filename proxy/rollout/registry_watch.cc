#include "proxy/rollout/registry_watch.h"

#include <sstream>

#include "base/log.h"

namespace outrider::proxy {
namespace {

constexpr Duration kRegistryTimeout = std::chrono::seconds(2);

client::WatchOptions registry_options(const rollout::Keys& keys) {
    client::WatchOptions options;
    options.cursor.range = rollout::range_of(keys.registry());
    return options;
}

}  // namespace

RegistryWatch::RegistryWatch(client::Client& control, const rollout::Keys& keys, Discovery& discovery,
                             VersionFiles& files)
    : loop_(control.loop()),
      discovery_(discovery),
      files_(files),
      keys_(keys),
      saved_(files.saved_endpoints(keys)),
      watch_(
          control, registry_options(keys), [this](const client::WatchUpdate& update) { on_update(update); },
          [this](const std::string& reason) { on_error(reason); }) {
    loop_.schedule(*this, kRegistryTimeout);
}

void RegistryWatch::on_update(const client::WatchUpdate& update) {
    for (const client::v3::Event& event : update.events) {
        auto& known = registrations_[event.kv().key()];
        // If this registration has become "not ready" since the last publish(), publish that change before
        // the event replaces or deletes the registration. Otherwise, Discovery would not learn that the
        // replica has drained. It would consider the replica lost, and a cluster may keep using a lost
        // replica.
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
    Instances instances;
    std::map<std::string_view, store::Revision> newest;
    published_ = {};
    for (const auto& [key, registration] : registrations_) {
        published_ = std::max(published_, registration.modified);
        // A new pod may have the address of a dead pod whose lease has not expired, so the newest
        // registration wins.
        store::Revision& seen = newest[registration->address];
        if (registration.modified < seen) continue;
        seen = registration.modified;
        instances[registration->address] = registration->ready;
    }
    discovery_.set_instances(config::DiscoverKind::kRegistry, keys_.service, instances);
    has_published_ = true;
    save(instances);
}

void RegistryWatch::save(const Instances& instances) {
    // Do not save an empty list over an earlier one. A failing control plane may let all registrations
    // expire, although their replicas still work.
    if (instances.empty() && saved_) return;
    std::string lines;
    for (const auto& [address, ready] : instances) {
        if (ready) lines += address + "\n";
    }
    if (saved_ == lines) return;
    saved_ = lines;
    files_.save_endpoints(keys_, lines);
}

void RegistryWatch::publish_saved() {
    Instances instances;
    std::istringstream lines(*saved_);
    for (std::string line; std::getline(lines, line);)
        instances[line.substr(0, line.find(' '))] = true;
    log_warning("registry:{} is not responding; using the endpoints from node.state, which may be outdated",
                keys_.service);
    discovery_.set_instances(config::DiscoverKind::kRegistry, keys_.service, instances);
    has_published_ = true;
}

void RegistryWatch::on_error(const std::string& reason) {
    if (error_.empty()) loop_.schedule(*this, kRegistryTimeout);
    error_ = reason;
}

// A watch that resumes without new events does not invoke a callback, so a timer checks for recovery.
void RegistryWatch::on_timeout(Instant) {
    if (watch_.streaming()) {
        error_.clear();
        publish();
        return;
    }
    if (saved_ && !has_published_) publish_saved();
    discovery_.set_failure(config::DiscoverKind::kRegistry, keys_.service,
                           "cannot watch the registry: " + error_);
    loop_.schedule(*this, kRegistryTimeout);
}

}  // namespace outrider::proxy
