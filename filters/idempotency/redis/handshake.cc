#include "filters/idempotency/redis/handshake.h"

#include "filters/idempotency/redis/cluster.h"

namespace outrider::idempotency {

std::string auth_command(std::string_view user, std::string_view password) {
    std::string out;
    RedisCommand auth(out, user.empty() ? 2 : 3);
    auth.word("AUTH");
    if (!user.empty()) auth.word(user);
    auth.word(password);
    return out;
}

RedisHandshake::RedisHandshake(const config::StoreSettings& settings, config::HostPort server,
                               Options options)
    : settings_(settings), server_(std::move(server)), options_(options), prefix_(settings.prefix) {
    const config::RedisUrl& url = settings.url;
    if (!url.password.empty()) {
        commands_.push_back(auth_command(url.user, url.password));
        steps_.push_back(Step::kAuth);
    }
    if (url.db != 0) add(Step::kRequired, {"SELECT", std::to_string(url.db)});
    add(Step::kInfo, {"INFO"});
    add(Step::kNodes, {"CLUSTER", "SLOTS"});
    for (std::size_t i = 0; options.load_scripts && i < kRedisScripts; ++i)
        add(Step::kRequired, {"SCRIPT", "LOAD", script_text(static_cast<RedisScript>(i))});
    add_probe();
}

void RedisHandshake::add(Step step, const std::vector<std::string_view>& words) {
    RedisCommand command(commands_.emplace_back(), words.size());
    for (const std::string_view word : words)
        command.word(word);
    steps_.push_back(step);
}

// Without a hash tag, two names that differ in one bit of their last character never have the same slot.
void RedisHandshake::add_probe() {
    if (options_.asking) add(Step::kOptional, {"ASKING"});
    add(Step::kProbe, {"EVAL", "return 'probed'", "2", prefix_ + "absent0", prefix_ + "absent1"});
}

std::optional<RedisFailure> RedisHandshake::on_reply(const redisReply& reply) {
    const Step step = steps_.front();
    steps_.pop_front();
    std::optional<RedisFailure> error = error_of(reply);
    switch (step) {
        case Step::kAuth:
            // "unknown command 'AUTH', with args beginning with: ..." has the password.
            if (error && (error->kind == RedisError::kOther || error->kind == RedisError::kNotPermitted))
                return RedisFailure{RedisError::kCredentials, {}};
            return error;
        case Step::kRequired:
            return error;
        case Step::kProbe:
            return on_probe_reply(reply);
        case Step::kInfo:
            info_ = read_redis_info(text_of(reply));
            break;
        case Step::kNodes:
            nodes_ = read_cluster_nodes(reply, server_);
            break;
        case Step::kOptional:
            break;
    }
    // A server that refuses the connection sends one error and closes.
    if (error && error->kind == RedisError::kRefused) return error;
    return std::nullopt;
}

std::optional<RedisFailure> RedisHandshake::on_probe_reply(const redisReply& reply) {
    std::optional<RedisFailure> error = error_of(reply);
    if (error && error->kind == RedisError::kCrossSlot && prefix_ != with_hash_tag(prefix_)) {
        prefix_ = with_hash_tag(prefix_);
        add_probe();
        return std::nullopt;
    }
    // A user with EVALSHA but without EVAL can work until Redis forgets the scripts.
    if (error && error->kind != RedisError::kNotPermitted) return error;
    if (!error && text_of(reply) != "probed")
        return RedisFailure{RedisError::kUnreachable, "the server does not respond like a Redis"};
    // Without INFO, a replica is noticed when it refuses the first write.
    if (info_.replica) return RedisFailure{RedisError::kReadOnly, {}};
    // Independent servers would each have a part of the keys.
    if (!settings_.url.sentinel && settings_.url.hosts.size() > 1 && !cluster())
        return RedisFailure{RedisError::kNoCluster, {}};
    return std::nullopt;
}

}  // namespace outrider::idempotency
