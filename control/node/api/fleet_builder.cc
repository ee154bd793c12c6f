#include "control/node/api/fleet_builder.h"

#include <algorithm>
#include <vector>

#include "control/node/api/api_server.h"
#include "control/page/fleet_page.h"
#include "control/store/range_read.h"

namespace outrider::node {
namespace {

constexpr std::size_t kFleetKeysPerStep = 1'000;  // per key prefix
constexpr std::int64_t kFleetKeysMax = 50'000;    // per key prefix
constexpr std::size_t kFleetBytesMax = std::size_t{64} << 20;
// A key that needs more than 1/32 of the remaining bytes is skipped, so that huge values cannot crowd out the
// other keys.
constexpr std::size_t kFleetKeyDivisor = 32;

page::FleetContext fleet_context(ApiServer& server, const FleetBuilder::Query& query) {
    const api::Status status = server.status();
    page::FleetContext out{.node = server.node().identity().name,
                           .outrider = status.outrider_version,
                           .now = server.loop().wall(),
                           .obstacle = server.obstacle(),
                           .silent_voters = status.silent_voters,
                           .prefix = query.prefix,
                           .service = query.service};
    if (server.node().has_leader()) out.leader = "unnamed";
    for (const api::Member& member : server.members()) {
        if (member.id == status.leader && !member.name.empty()) out.leader = member.name;
    }
    return out;
}

}  // namespace

struct FleetBuilder::Build {
    Query query;
    std::vector<Waiter> waiters;
    std::vector<std::string> prefixes;
    std::deque<store::RangeRead> reads;
    page::FleetContext context;
    std::string nonce;
    page::Document result;

    // Runs on the builder's thread.
    void render() {
        rollout::TxnResult keys;
        std::size_t bytes_left = kFleetBytesMax;
        for (const store::RangeRead& read : reads) {
            keys.revision = read.revision();
            context.incomplete |= read.more();
            for (const store::Record* const record : read.records()) {
                const store::Record::Fields fields = record->fields();
                const std::size_t bytes = fields.key.size() + fields.value.size();
                if (bytes > bytes_left / kFleetKeyDivisor) {
                    context.incomplete = true;
                    continue;
                }
                bytes_left -= bytes;
                keys.keys.push_back(record->key_value());
            }
        }

        rollout::Fleet fleet = page::fleet_of_prefixes(prefixes, keys, query.service);
        for (const std::string& voter : context.silent_voters)
            fleet.add_silent_voter(voter);
        result = query.json
                     ? page::Document{to_json(fleet) + "\n", "default-src 'none'; frame-ancestors 'none'"}
                     : page::fleet_page(fleet, context, nonce);
    }
};

FleetBuilder::FleetBuilder(ApiServer& server) : server_(server) {}

FleetBuilder::~FleetBuilder() = default;

bool FleetBuilder::build(Query query, std::shared_ptr<const bool> active, Done done) {
    std::erase_if(waiting_, [](const Waiter& waiter) { return !*waiter.active; });
    if (waiting_.size() >= kWaitingMax) return false;
    waiting_.push_back({std::move(query), std::move(active), std::move(done)});
    if (!build_) begin();
    return true;
}

void FleetBuilder::begin() {
    build_ = std::make_shared<Build>();
    Build& next = *build_;
    next.query = waiting_.front().query;
    const auto is_served = [&](const Waiter& waiter) { return waiter.query == next.query; };
    std::ranges::copy_if(waiting_, std::back_inserter(next.waiters), is_served);
    std::erase_if(waiting_, is_served);

    next.prefixes = next.query.prefix.empty() ? server_.settings().prefixes : std::vector{next.query.prefix};
    for (const std::string& prefix : next.prefixes) {
        for (const std::string& key_prefix : rollout::fleet_key_prefixes(prefix)) {
            store::RangeRequest request;
            request.range = rollout::range_of(key_prefix);
            request.limit = kFleetKeysMax;
            next.reads.emplace_back(std::move(request));
        }
    }
    server_.run_later([this] { scan(); });
}

void FleetBuilder::scan() {
    // All reads begin in one step, so they see the same revision.
    bool complete = true;
    for (store::RangeRead& read : build_->reads)
        complete &= read.scan(server_.node().store(), kFleetKeysPerStep);
    if (!complete) {
        server_.run_later([this] { scan(); });
        return;
    }

    build_->context = fleet_context(server_, build_->query);
    build_->nonce = std::to_string(uv::random_seed()) + std::to_string(uv::random_seed());

    if (!thread_) thread_.emplace();
    thread_->submit([this, &running = *build_, &loop = server_.loop(), alive = std::weak_ptr(build_)] {
        running.render();
        loop.post([this, alive] {
            if (!alive.expired()) finish();
        });
    });
}

void FleetBuilder::finish() {
    const auto result = std::make_shared<const page::Document>(std::move(build_->result));
    // Each response is sent in a separate step, because it may copy several megabytes.
    for (const Waiter& waiter : build_->waiters) {
        server_.run_later([waiter, result] {
            if (*waiter.active) waiter.done(*result);
        });
    }
    build_.reset();
    if (!waiting_.empty()) begin();
}

}  // namespace outrider::node
