#include "filters/idempotency/redis/notices.h"

namespace outrider::idempotency {

void RedisNotices::watch(const Digest& key) {
    watched_.insert(key);
    if (link_ == nullptr) {
        RedisLink::Listener& self = *this;
        link_ = std::make_unique<RedisLink>(loop_, settings_, master_, error_log_, self,
                                            RedisLink::Use::kChannels);
        return;
    }
    send("SUBSCRIBE", link_->scripts().channel(key));
}

void RedisNotices::unwatch(const Digest& key) {
    if (watched_.erase(key) != 0) send("UNSUBSCRIBE", link_->scripts().channel(key));
}

void RedisNotices::send(std::string_view command, std::string_view channel) {
    if (!link_->ready()) return;
    std::string out;
    RedisCommand(out, 2).word(command).word(channel);
    link_->channel_command(out);
}

void RedisNotices::on_link_up() {
    // This subscription is permanent, because Redis may close an idle connection that has none.
    send("SUBSCRIBE", link_->scripts().prefix() + "done");
    for (const Digest& key : watched_)
        send("SUBSCRIBE", link_->scripts().channel(key));
}

void RedisNotices::on_channel(std::string_view kind, std::string_view channel) {
    const auto key = link_->scripts().key_of_channel(channel);
    if (!key || !watched_.contains(*key)) return;
    // Notifications from before the subscription have been missed, also after a reconnect.
    if (kind == "subscribe" || kind == "message") listener_.on_key_changed(*key);
}

}  // namespace outrider::idempotency
