#include "filters/idempotency/stores/redis/master.h"

#include "base/address.h"
#include "base/contains.h"
#include "base/secret.h"
#include "base/uv/tcp_stream.h"

namespace outrider::idempotency {

RedisMaster::Subscription::Subscription(RedisMaster& master, uv::Loop& loop, std::function<void()> changed)
    : master_(master), loop_(loop), changed_(std::make_shared<std::function<void()>>(std::move(changed))) {
    const std::lock_guard lock(master_.mutex_);
    master_.subscriptions_.push_back(this);
}

RedisMaster::Subscription::~Subscription() {
    const std::lock_guard lock(master_.mutex_);
    std::erase(master_.subscriptions_, this);
}

RedisMaster::RedisMaster(const config::StoreSettings& settings)
    : seeds_(settings.url.sentinel ? std::vector<config::HostPort>() : settings.url.hosts),
      passwords_{.server = settings.url.password,
                 .sentinel = std::string(bare_secret(settings.sentinel_password))} {
    if (!seeds_.empty()) choice_.master = seeds_.front();
}

MasterChoice RedisMaster::get() const {
    const std::lock_guard lock(mutex_);
    return choice_;
}

void RedisMaster::set(MasterChoice choice) {
    const std::lock_guard lock(mutex_);
    if (choice == choice_) return;
    choice_ = std::move(choice);
    notify();
}

Passwords RedisMaster::passwords() const {
    const std::lock_guard lock(mutex_);
    return passwords_;
}

void RedisMaster::set_passwords(const Passwords& passwords) {
    const std::lock_guard lock(mutex_);
    passwords_ = passwords;
    notify();
}

// The caller holds the mutex.
void RedisMaster::notify() const {
    for (const Subscription* subscription : subscriptions_) {
        subscription->loop_.post([weak = std::weak_ptr(subscription->changed_)] {
            if (const auto changed = weak.lock()) (*changed)();
        });
    }
}

std::vector<config::HostPort> RedisMaster::entries() const {
    const std::lock_guard lock(mutex_);
    if (seeds_.empty()) return {};
    std::vector<config::HostPort> all = seeds_;
    for (const config::HostPort& node : nodes_) {
        if (!contains(all, node)) all.push_back(node);
    }
    return all;
}

void RedisMaster::set_nodes(std::vector<config::HostPort> nodes) {
    const std::lock_guard lock(mutex_);
    nodes_ = std::move(nodes);
}

bool RedisMaster::admits(const std::set<std::string>& ids, Instant now) {
    const std::lock_guard lock(mutex_);
    return membership_.admits(ids, now);
}

tls::Options RedisMaster::tls_for(const config::StoreSettings& settings,
                                  const config::HostPort& server) const {
    if (!settings.url.tls) return {};

    // If the url has a single host name and this server is an IP address, verify that name. A managed Redis
    // Cluster has a certificate only for the name, but redirects to IP addresses.
    const bool one_name =
        seeds_.size() == 1 && !is_ip_literal(seeds_.front().host) && is_ip_literal(server.host);
    const std::string& host = one_name ? seeds_.front().host : server.host;

    const std::lock_guard lock(mutex_);
    return {.mode = tls::Mode::kPublic,
            .offer = tls::Offer::kNone,
            .server_name = settings.server_name.empty() ? host : settings.server_name,
            .roots = roots_};
}

void RedisMaster::set_roots(std::shared_ptr<const tls::Identity> roots) {
    const std::lock_guard lock(mutex_);
    roots_ = std::move(roots);
}

}  // namespace outrider::idempotency
