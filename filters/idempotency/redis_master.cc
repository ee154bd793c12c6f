#include "filters/idempotency/redis_master.h"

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

RedisMaster::RedisMaster(const config::RedisUrl& url) {
    if (!url.sentinel && !url.hosts.empty()) choice_.master = url.hosts.front();
}

MasterChoice RedisMaster::get() const {
    const std::lock_guard lock(mutex_);
    return choice_;
}

void RedisMaster::set(MasterChoice choice) {
    const std::lock_guard lock(mutex_);
    if (choice == choice_) return;
    choice_ = std::move(choice);
    for (const Subscription* subscription : subscriptions_) {
        subscription->loop_.post([weak = std::weak_ptr(subscription->changed_)] {
            if (const auto changed = weak.lock()) (*changed)();
        });
    }
}

}  // namespace outrider::idempotency
