#include "proxy/server/store_check.h"

#include <algorithm>
#include <string>
#include <vector>

#include "base/callback_scope.h"
#include "base/contains.h"
#include "base/log.h"
#include "base/units.h"
#include "proxy/server/remembered_stores.h"
#include "proxy/server/stores.h"

namespace outrider::proxy {
namespace {

constexpr Duration kIdentityPollInterval = std::chrono::milliseconds(50);
constexpr Duration kIdentityWaitMin = std::chrono::seconds(5);

// Opens the store on a loop of its own, because the sidecar's loop must not run before the start is decided.
Result<std::string> read_store_identity(const config::StoreSettings& settings) {
    uv::Loop loop;
    Registry metrics(1);
    Stores stores(loop, metrics);
    if (const Result<void> opened = stores.open({settings}); !opened) return opened.error();

    const Instant deadline =
        loop.now() + std::max(kIdentityWaitMin, settings.connect_timeout + settings.operation_timeout);
    idempotency::StoreStatus last;
    const CallbackScope scope;
    std::function<void()> ask;
    const auto on_status = scope.wrap([&](idempotency::StoreStatus status) {
        last = std::move(status);
        if (!last.identity.id.empty() || loop.now() >= deadline) {
            loop.stop();
            return;
        }
        loop.after(kIdentityPollInterval, scope.wrap([&] { ask(); }));
    });
    ask = [&] { stores.opened(settings.name)->status(on_status); };
    loop.post(ask);
    loop.run();
    if (!last.identity.id.empty()) return last.identity.id;
    return Error{"store " + settings.name + " did not report its identity" +
                 (last.problem.empty() ? "" : ": " + last.problem)};
}

}  // namespace

Result<void> check_remembered_stores(const config::Settings& settings, bool allow_keys) {
    if (settings.node.state.empty()) return {};
    Result<std::vector<RememberedStore>> remembered = read_remembered_stores(settings.node.state);
    if (!remembered) return remembered.error();
    std::vector<RememberedStore>& lost = *remembered;
    const std::int64_t now = uv::read_wall_clock().unix_seconds();
    std::erase_if(lost, [now](const RememberedStore& store) { return store.keys_until <= now; });

    std::vector<config::StoreSettings> elsewhere;
    for (const config::StoreSettings& store : settings.stores) {
        if (!is_worth_remembering(settings, store)) continue;
        const RememberedStore present = remembered_as(store);
        if (std::erase_if(lost, [&](const RememberedStore& one) { return one.is_at(present); }) == 0)
            elsewhere.push_back(store);
    }

    std::string doubt;
    for (const config::StoreSettings& store : elsewhere) {
        if (!contains(lost, remembered_as(store).kind, &RememberedStore::kind)) continue;
        const Result<std::string> identity = read_store_identity(store);
        if (!identity) {
            doubt = ". Outrider cannot tell whether only its location has changed, because " +
                    identity.error().message;
            continue;
        }
        std::erase_if(lost, [&](const RememberedStore& one) { return one.identity == *identity; });
    }

    for (const RememberedStore& store : lost) {
        const std::string what = fmt::format(
            "no route uses the {} store at {} any more (it was store.{}), but it may have idempotency keys "
            "for another {}, whose retries would be executed again",
            store.kind, store.location, store.name,
            to_string(Duration(
                std::chrono::ceil<std::chrono::minutes>(std::chrono::seconds(store.keys_until - now)))));
        if (!allow_keys) {
            return Error{what + doubt +
                         ". Restore that store, or keep it as the routes' idempotency.previous_store "
                         "(docs/move-key-store.md). To give up its keys, start once with `outrider "
                         "run --allow keys`"};
        }
        log_warning("{}; starting because of --allow keys", what);
    }
    return {};
}

}  // namespace outrider::proxy
