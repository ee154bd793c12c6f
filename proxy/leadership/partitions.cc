#include "proxy/leadership/partitions.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include <fmt/format.h>

#include "base/log.h"
#include "control/leadership/placement.h"

namespace outrider::proxy {
namespace {

using namespace std::chrono_literals;
namespace v3 = client::v3;

constexpr Duration kHandoverPoll = 20ms;  // while handovers are pending
constexpr Duration kIdlePoll = 1s;        // otherwise

}  // namespace

Partitions::Partitions(client::Client& control, const StoreWatch& stores, Settings settings,
                       std::vector<Candidate*> candidates)
    : control_(control),
      stores_(stores),
      settings_(std::move(settings)),
      candidates_(std::move(candidates)),
      waits_for_("asking the control plane (control.endpoints) for the number of partitions"),
      placed_here_(candidates_.size()) {
    compare_division();
}

void Partitions::set_healthy(bool healthy) {
    healthy_ = healthy;
    if (roster_) roster_->set_status(own_status());
}

void Partitions::set_failed(bool failed) {
    failed_ = failed;
    if (roster_) roster_->set_status(own_status());
}

void Partitions::set_reach(const leadership::ReachStatus& reach) {
    reach_ = reach;
    if (roster_) roster_->set_status(own_status());
}

const leadership::MemberStatuses& Partitions::statuses() const {
    static const leadership::MemberStatuses none;
    return roster_ ? roster_->statuses() : none;
}

leadership::MemberStatus Partitions::own_status() const {
    leadership::MemberStatus out;
    out.reach = reach_;
    const bool only_votes = reach_.port == 0 && leadership::any_has_route(statuses());
    out.may_lead = healthy_ && !failed_ && !reach_.ineligible && !ineligible_for_store_ && !only_votes;
    out.store = stores_.state();
    return out;
}

// Writes this member's partitioning settings (`division`) if the control plane has none, and otherwise reads
// the stored ones in the same transaction.
void Partitions::compare_division() {
    const std::string key = settings_.keys + "partitions";
    v3::TxnRequest txn;
    v3::Compare& absent = *txn.add_compare();
    absent.set_key(key);
    absent.set_target(v3::Compare::CREATE);
    absent.set_create_revision(0);
    v3::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(key);
    put.set_value(settings_.division);
    txn.add_failure()->mutable_request_range()->set_key(key);

    const client::CallOptions options{.timeout = settings_.lease, .repeatable = true};
    control_.call(txn, options, std::bind_front(&Partitions::on_compared, this));
}

void Partitions::on_compared(const client::Reply<v3::TxnResponse>& reply) {
    std::string division = settings_.division;
    if (reply.ok() && !reply.body.succeeded()) {
        const bool found =
            reply.body.responses_size() == 1 && reply.body.responses(0).response_range().kvs_size() == 1;
        division = found ? reply.body.responses(0).response_range().kvs(0).value() : "";
    }
    if (reply.ok() && division == settings_.division) {
        waits_for_.clear();
        watch();
        return;
    }

    std::string why =
        reply.ok() ? fmt::format("the group has partitions \"{}\", but this sidecar's config file has \"{}\"",
                                 division, settings_.division)
                   : "waiting for the control plane (control.endpoints): " + reply.reason;
    if (why != waits_for_) log_error("{}: {}", settings_.group, why);
    waits_for_ = std::move(why);
    control_.loop().schedule(compare_retry_timer_, kIdlePoll);
}

void Partitions::watch() {
    roster_.emplace(control_, settings_, [this](const client::WatchUpdate& update) { on_update(update); });
    roster_->set_status(own_status());
    control_.loop().schedule(rebalance_timer_, kIdlePoll);
}

void Partitions::on_update(const client::WatchUpdate& update) {
    std::vector<bool> notified(candidates_.size());
    for (const v3::Event& event : update.events) {
        const std::string_view key = std::string_view(event.kv().key()).substr(settings_.keys.size());
        if (key.ends_with("/leader")) {
            std::size_t partition = 0;
            const auto [end, error] = std::from_chars(key.data(), key.data() + key.size(), partition);
            if (error != std::errc() || partition >= candidates_.size() ||
                key != fmt::format("{}/leader", partition))
                continue;
            candidates_[partition]->on_leader_event(event);
            notified[partition] = true;
        }
    }

    // The first update lists all existing keys, so a partition that is missing from it has no leader.
    if (update.why == client::WatchUpdate::Why::kFirst) {
        v3::Event absent;
        absent.set_type(v3::Event::DELETE);
        for (std::size_t i = 0; i < candidates_.size(); ++i) {
            if (!notified[i]) candidates_[i]->on_leader_event(absent);
        }
    }
    place();
}

// Recomputes the placement, which assigns each partition to a member. Does nothing unless the set of members
// that may lead has changed.
void Partitions::place() {
    std::vector<std::string> members;
    for (const auto& [name, status] : roster_->statuses()) {
        if (status.may_lead) members.push_back(name);
    }
    if (roster_->published() && roster_->published()->may_lead) members.push_back(settings_.self);
    std::sort(members.begin(), members.end());
    if (members == members_) return;
    members_ = members;

    std::vector<std::uint32_t> placed;
    if (is_in_placement())
        placed = leadership::place_partitions(static_cast<std::uint32_t>(candidates_.size()), members);
    // A member waits one lease duration before it campaigns for a partition that is placed on another member.
    // A member that is left out of the placement, for example after /health/fail, waits twice as long, so
    // that it campaigns after all others.
    const Duration delay = is_in_placement() || members.empty() ? settings_.lease : 2 * settings_.lease;
    for (std::size_t i = 0; i < candidates_.size(); ++i) {
        placed_here_[i] = !placed.empty() && members[placed[i]] == settings_.self;
        candidates_[i]->set_takeover_delay(placed_here_[i] ? Duration(0) : delay);
    }
    control_.loop().schedule(rebalance_timer_, kHandoverPoll);
}

bool Partitions::is_in_placement() const {
    return std::binary_search(members_.begin(), members_.end(), settings_.self);
}

// A member that has lost its key store leaves the placement if another member's store works. It rejoins only
// when its own store works again, or when no other member may lead. As a result, partitions do not move if
// the outage later spreads to all members.
void Partitions::compare_stores() {
    const leadership::StoreState store = stores_.state();
    if (store == leadership::StoreState::kWorking || stores_.empty() || members_.empty())
        ineligible_for_store_ = false;
    if (ineligible_for_store_ || store != leadership::StoreState::kLost) return;
    ineligible_for_store_ = !leadership::member_with_store(statuses()).empty();
    if (ineligible_for_store_)
        log_warning("{}: this sidecar has lost access to its key store, so it is handing over its partitions",
                    settings_.group);
}

void Partitions::rebalance() {
    compare_stores();
    roster_->set_status(own_status());
    const bool handover_pending = handover_next();
    control_.loop().schedule(rebalance_timer_, handover_pending ? kHandoverPoll : kIdlePoll);
}

// Begins to hand over one partition that is placed on another member, unless a handover is in progress.
// Returns false if nothing is left to hand over.
bool Partitions::handover_next() {
    if (members_.empty() || (!is_in_placement() && !failed_ && !reach_.ineligible && !ineligible_for_store_))
        return false;
    if (std::any_of(candidates_.begin(), candidates_.end(),
                    [](const Candidate* candidate) { return candidate->handing_over(); }))
        return true;
    for (std::size_t i = 0; i < candidates_.size(); ++i) {
        if (!placed_here_[i] && candidates_[i]->leads() && candidates_[i]->transfer()) return true;
    }
    return false;
}

}  // namespace outrider::proxy
