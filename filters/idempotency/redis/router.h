// Sends one thread's requests to the right server of a store.
//
// The entry link reaches the server that the url or the Sentinels name. Outside a cluster it takes all
// requests. In a cluster it supplies the table of slots, and each master has a link of its own. The router
// asks for that table again after a redirect, while a master is down, and twice a minute.
//
// A request follows MOVED and ASK. After TRYAGAIN, or until a new link has connected, only that request
// waits. It then starts again at the owner of its slot, for at most kMoveTimeouts times operation_timeout.
//
// Invariants
//   * An accepted request gets exactly one answer, never from within send(), unless the router is destroyed.
//   * A command is sent again only after Redis has refused to start it.
//   * The waiting requests have the same bounds as the outstanding commands of a link.
#pragma once

#include <functional>
#include <list>
#include <memory>
#include <string>
#include <vector>

#include "base/callback_scope.h"
#include "filters/idempotency/redis/entries.h"
#include "filters/idempotency/redis/link.h"
#include "filters/idempotency/shared/backend.h"

namespace outrider::idempotency {

struct RedisAnswer {
    const redisReply* reply = nullptr;  // null after a failure
    std::uint64_t connection = 0;       // see RedisLink::connection_id()
    CommandFailed failure{};
    std::string problem{};  // a sentence, after a failure
};

class RedisRouter {
  public:
    static constexpr int kMoveTimeouts = 5;
    using Done = std::function<void(const RedisAnswer&)>;

    class Listener {
      public:
        // ready() or tried() may have changed.
        virtual void on_links_changed() = 0;
        // A master is new or has come back, and may have lost writes. This follows on_links_changed().
        virtual void on_master_up() = 0;

      protected:
        ~Listener() = default;
    };

    // Starts connecting. `shared` must outlive the router.
    RedisRouter(uv::Loop& loop, RedisShared& shared, Listener& listener);

    // True if at least one master accepts commands.
    bool ready() const;
    // True if the first attempt to reach each master has ended.
    bool tried() const;
    // The names may change until the router is ready.
    RedisNames names() const;
    // Returns one slot of each master that can hold keys, in ascending order.
    const std::vector<std::uint16_t>& shards() const { return shards_; }
    // This number changes with the masters of shards(), and with their order.
    std::uint64_t layout() const;
    bool has_slots_without_master() const;

    // Returns false, and never calls `done`, if the slot's master is down or has too many commands.
    bool send(RedisRequest request, Done done);
    // Like send(), but that failure is an answer too.
    void ask(RedisRequest request, const Done& done);
    // Sends `count` requests, a few hundred at a time, until `take` returns false. `done` follows the last
    // answer, or runs at once if `count` is 0.
    struct Batch {
        std::size_t count = 0;
        std::function<RedisRequest(std::size_t index)> make;
        std::function<bool(std::size_t index, const RedisAnswer&)> take;
        std::function<void()> done;
    };
    void ask_all(Batch batch);
    // Tries to bring shards() up to date. `done` may run at once.
    void refresh(const std::function<void()>& done);

    // Returns what any thread has last found wrong with the master of a slot, or an empty string.
    std::string problem(std::uint16_t slot) const { return owner_of(slot).problem(); }
    // Logs a reply that was of no use.
    void report(std::uint16_t slot, const Error& error);
    std::uint64_t writes() const { return entry_->writes(); }  // for tests

  private:
    struct Node {
        std::unique_ptr<RedisLink> link;
        Instant needed_at{};
    };
    struct Routed {
        RedisRequest request;
        Done done;
        Instant waits_until{};
        unsigned redirects = 0;  // since its last wait
    };
    using RoutedRef = std::shared_ptr<Routed>;
    struct RunningBatch;

    RedisLink& owner_of(std::uint16_t slot) const;
    RedisLink* link_to(const config::HostPort& server);
    void on_link_changed(RedisLink& link);
    void use_table(const RedisSlots& table);
    void find_shards();
    void forget_dead_owners();
    void maintain();
    void refresh_through(RedisLink& link, const std::function<void()>& done);

    bool dispatch(const RoutedRef& routed, RedisLink& link, bool asking);
    void on_reply(const RoutedRef& routed, RedisLink& link, bool asking, const redisReply* reply);
    void follow(const RoutedRef& routed, const std::optional<RedisRedirect>& redirect);
    bool wait(const RoutedRef& routed);
    void resend_waiting();
    void continue_batch(const std::shared_ptr<RunningBatch>& running);

    uv::Loop& loop_;
    RedisShared& shared_;
    Listener& listener_;
    const std::unique_ptr<RedisLink> entry_;
    std::list<Node> nodes_;
    // The vector is empty outside a cluster. The entry link stands for an owner that is not known.
    std::vector<RedisLink*> owners_;
    std::vector<std::uint16_t> shards_{0};
    std::vector<const RedisLink*> masters_;  // parallel to shards_
    bool has_table_ = false;                 // CLUSTER SLOTS is permitted
    bool cluster_down_ = false;
    bool refreshing_ = false;
    std::size_t refreshes_ = 0;
    bool table_is_stale_ = false;
    Instant routine_refresh_at_{};
    std::vector<RoutedRef> waiting_;
    std::size_t waiting_bytes_ = 0;
    RedisTimer resend_timer_{[this] { resend_waiting(); }};
    RedisTimer maintenance_timer_{[this] { maintain(); }};
    CallbackScope posted_;
};

}  // namespace outrider::idempotency
