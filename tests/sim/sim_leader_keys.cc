// Simulates the election through keys in the control plane (control/leadership/key_election.h). See
// candidates.h and progress.h for the guarantees, and runner.h for the arguments.
//
// The control plane is a single store with leases and its own clock. Requests and responses can be lost, or
// delayed by more than a lease, so a request may take effect long after its sender has timed out. Watch
// events may never arrive.
//
// The whole control plane may be unavailable for a while, and may or may not extend the leases afterward. It
// may expire a lease late. It rounds a lease up to whole seconds, and to at least two. Its writes wait for
// its disk. It may confirm the renewal of a lease that no longer exists, as etcd did before 3.5.23.
//
// An operator may delete `leader`, or restore a backup without `token`. Then two gates may be open for up to
// a lease: only tokens protect, and they still rise.
//
// In every fourth seed, the processes have three endpoints, and one of those passes to a second control plane
// that lets any process lead. Only client::ClusterChoice keeps the processes away from it. The two right
// nodes may have no leader during a survey. They may also be silent, but not in a process's first survey, and
// not in two surveys in a row: the rule does not protect a process that reaches mostly foreign nodes.
#include <map>
#include <set>

#include "control/client/cluster_choice.h"
#include "control/leadership/key_election.h"
#include "tests/sim/progress.h"

namespace outrider::sim {
namespace {

using client::ClusterChoice;
using leadership::KeyElection;
using leadership::LeaseId;
using leadership::Request;

constexpr std::uint64_t kRightCluster = 1, kForeignCluster = 2;
constexpr std::size_t kEndpoints = 3, kReassignedEndpoint = 0;

class Claimants final : public Progress<KeyElection> {
  public:
    Claimants(std::uint64_t seed, bool calm, bool trace)
        : Progress(seed, calm, trace),
          speed_(some_speed()),
          confirms_gone_(one_in(2)),
          has_foreign_cluster_(seed % 4 == 3 && !calm),
          clients_(members_.size()) {
        if (has_foreign_cluster_) reassigned_at_ = now_ + between(0s, 10s);
    }

  private:
    using Reply = std::function<void(KeyElection& to, Instant now, WallTime wall)>;
    using Teller = std::function<void(const Reply&)>;

    // Holds what a process's client knows about its endpoints.
    struct Client {
        ClusterChoice choice{kEndpoints};
        std::vector<std::function<void()>> held;  // await a usable endpoint
        bool may_miss_right_nodes = false;
    };

    std::unique_ptr<KeyElection> make(std::size_t who) override {
        clients_[who] = {};
        return std::make_unique<KeyElection>(KeyElection::Settings{name(who), "host", 1, lease_, {}, lease_},
                                             random_.next(), local(members_[who]));
    }

    void send_pending(std::size_t who, Duration late) override {
        for (const Request& request : members_[who].process->take_requests())
            ask(who, request, late);
    }

    // The process gets exactly one reply: the control plane's, or a timeout.
    void ask(std::size_t who, const Request& request, Duration late) {
        const auto waits = std::make_shared<bool>(true);
        const Teller tell = [this, who, waits, incarnation = members_[who].incarnation](const Reply& reply) {
            if (!*waits) return;
            *waits = false;
            if (incarnation == members_[who].incarnation) give_input(who, reply);
        };
        if (has_foreign_cluster_) {
            route(who, request, late, tell);
        } else {
            send(who, kNoMember, late, [=, this] { arrive(who, request, tell); });
        }
        if (request.kind == Request::Kind::kRevoke) return;
        const auto fails = [tell, round = request.round] {
            tell([round](KeyElection& to, Instant now, WallTime) { to.on_failed(round, now); });
        };
        const Duration timeout = request.timeout;
        push({now_ + (injects_faults_ && one_in(20) ? between(0s, timeout) : timeout), who, fails});
    }

    void give_input(std::size_t who, const Reply& reply) {
        Member& member = members_[who];
        reply(*member.process, local(member), wall(member));
        settle(who);
    }

    // Sends a message between a process and the control plane. `to` is that process, or kNoMember for the
    // control plane.
    void send(std::size_t process, std::size_t to, Duration late, std::function<void()> arrives) {
        if (!(to == kNoMember ? sends(process) : receives(process))) return;
        if (injects_faults_ && (cut_.count({process, to}) != 0 || random_.below(100) < loss_percent_)) return;
        if (injects_faults_ && one_in(20)) late += between(0s, one_in(4) ? lease_ * 2 : 400ms);
        const Duration delay = members_[process].delay;
        push({.at = now_ + late + between(delay / 2, delay),
              .who = to,
              .happens = std::move(arrives),
              .message = true,
              .incarnation = to == kNoMember ? 0 : members_[to].incarnation});
    }

    // ---- choosing between two control planes ----

    std::uint64_t cluster_at(std::size_t endpoint) const {
        return endpoint == kReassignedEndpoint && now_ >= reassigned_at_ ? kForeignCluster : kRightCluster;
    }

    // Sends the request to any usable endpoint, and passes on the reply if the client accepts it.
    void route(std::size_t who, const Request& request, Duration late, const Teller& tell) {
        survey_if_due(who);
        const client::EndpointSet usable = clients_[who].choice.usable();
        if (usable.none()) {
            clients_[who].held.push_back([=, this] { route(who, request, late, tell); });
            return;
        }
        std::size_t endpoint = random_.below(kEndpoints);
        while (!usable[endpoint])
            endpoint = (endpoint + 1) % kEndpoints;

        const std::uint64_t cluster = cluster_at(endpoint);
        const Teller check = [=, this, incarnation = members_[who].incarnation](const Reply& reply) {
            if (incarnation != members_[who].incarnation) return;
            if (clients_[who].choice.on_response(endpoint, cluster, local(members_[who]))) {
                tell(reply);
                return;
            }
            note(who, "discards a response of cluster %llu", number(cluster));
            survey_if_due(who);
            tell([round = request.round](KeyElection& to, Instant now, WallTime) {
                to.on_failed(round, now);
            });
        };
        send(who, kNoMember, late, [=, this] {
            if (cluster == kRightCluster) {
                arrive(who, request, check);
            } else if (request.kind != Request::Kind::kRevoke) {
                send(who, who, 0s, [check, request] { check(foreign_reply(request)); });
            }
        });
    }

    // The foreign control plane has no leader key, and grants every request.
    static Reply foreign_reply(const Request& request) {
        return [request](KeyElection& to, Instant now, WallTime wall) {
            if (request.kind == Request::Kind::kRead) {
                to.on_keys(request.round, {}, now, wall);
            } else if (request.kind == Request::Kind::kTake) {
                to.on_taken(request.round, /*written=*/true, now);
            } else {
                to.on_leased(request.round, /*held=*/true, now);
            }
        };
    }

    void survey_if_due(std::size_t who) {
        Client& client = clients_[who];
        if (local(members_[who]) < client.choice.next_survey_at()) return;
        client.choice.begin_survey();

        const bool silent = injects_faults_ && client.may_miss_right_nodes && one_in(4);
        // A process that has just lost a survey to the foreign node gets the right votes in the next one.
        const bool first = client.choice.followed() == 0;
        const bool electing = injects_faults_ && (first || client.may_miss_right_nodes) && one_in(4);
        client.may_miss_right_nodes = !silent && !electing;
        for (std::size_t endpoint = 0; endpoint < kEndpoints; ++endpoint) {
            ClusterChoice::Status status{.cluster_id = cluster_at(endpoint), .has_leader = true};
            if (status.cluster_id == kRightCluster && electing) status.has_leader = false;
            if (status.cluster_id == kRightCluster ? silent : injects_faults_ && one_in(4)) status = {};
            push({.at = now_ + between(members_[who].delay, 2 * members_[who].delay),
                  .who = who,
                  .happens = [=, this] { on_status(who, endpoint, status); },
                  .incarnation = members_[who].incarnation});
        }
    }

    void on_status(std::size_t who, std::size_t endpoint, const ClusterChoice::Status& status) {
        Client& client = clients_[who];
        client.choice.on_status(endpoint, status, local(members_[who]));
        note(who, "finds cluster %llu at endpoint %llu, and follows %llu", number(status.cluster_id),
             number(endpoint), number(client.choice.followed()));
        for (const std::function<void()>& resume : std::exchange(client.held, {}))
            resume();
    }

    // ---- the control plane ----

    void arrive(std::size_t who, const Request& request, const Teller& tell) {
        if (request.kind == Request::Kind::kRead || request.kind == Request::Kind::kRenew) {
            serve(who, request, tell);
            return;
        }
        push({.at = now_ + between(disk_ / 2, disk_),
              .who = kNoMember,
              .happens = [=, this] { serve(who, request, tell); },
              .message = true});
    }

    void serve(std::size_t who, const Request& request, const Teller& tell) {
        if (now_ < outage_until_) {
            if (injects_faults_ && one_in(2))
                push({.at = outage_until_,
                      .who = kNoMember,
                      .happens = [=, this] { serve(who, request, tell); },
                      .message = true});
            return;
        }
        ++summary_.messages;
        const Reply reply = carry_out(who, request);
        if (reply) send(who, who, 0s, [tell, reply] { tell(reply); });
    }

    Reply carry_out(std::size_t who, const Request& request) {
        const std::uint64_t round = request.round;
        const LeaseId lease = request.lease;
        const bool held = leases_.count(lease) != 0;
        bool yes = true;
        switch (request.kind) {
            case Request::Kind::kRead:
                note(who, "reads token %llu, %s", number(keys_.token),
                     keys_.leader ? keys_.leader->name.c_str() : "no leader");
                return [round, keys = keys_](KeyElection& to, Instant now, WallTime wall) {
                    to.on_keys(round, keys, now, wall);
                };
            case Request::Kind::kRenew:
            case Request::Kind::kGrant:
                if (held || request.kind == Request::Kind::kGrant) {
                    end_at(lease, some_end(injects_faults_ && one_in(4) ? lease_ : ends_within_));
                } else {
                    yes = confirms_gone_ && one_in(2);
                }
                note(who, "%s lease %llx: %d", request.kind == Request::Kind::kGrant ? "gets" : "renews",
                     number(lease), yes);
                return
                    [round, yes](KeyElection& to, Instant now, WallTime) { to.on_leased(round, yes, now); };
            case Request::Kind::kTake:
                yes = held && !keys_.leader && keys_.token_revision == request.token_revision;
                note(who, "takes token %llu with lease %llx: %d", number(request.leader.token), number(lease),
                     yes);
                if (yes) change({request.leader, lease, request.leader.token, ++revision_});
                return [round, yes, held](KeyElection& to, Instant now, WallTime) {
                    if (held) {
                        to.on_taken(round, yes, now);
                    } else {
                        to.on_failed(round, now);
                    }
                };
            case Request::Kind::kRevoke:
                note(who, "revokes lease %llx", number(lease));
                leases_.erase(lease);
                end_leases();
        }
        return {};
    }

    Duration ttl() const { return std::max(std::chrono::ceil<std::chrono::seconds>(lease_), 2s); }

    // Returns the time at which a lease that begins now will expire.
    Instant some_end(Duration late) {
        return now_ + duration_of_nanos(nanos_of(ttl()) / speed_) + between(0s, late);
    }

    void end_at(LeaseId lease, Instant end) {
        leases_[lease] = end;
        push({end, kNoMember, [this] { end_leases(); }});
    }

    void end_leases() {
        if (now_ < outage_until_) return;
        std::erase_if(leases_, [this](const auto& lease) { return lease.second <= now_; });
        if (keys_.leader && leases_.count(keys_.lease) == 0)
            change({{}, 0, keys_.token, keys_.token_revision});
    }

    void change(const leadership::Keys& keys) {
        keys_ = keys;
        for (std::size_t i = 0; i < members_.size(); ++i) {
            if (injects_faults_ && one_in(4)) continue;
            send(i, i, 0s, [this, i, keys] {
                give_input(i, [&](KeyElection& to, Instant now, WallTime) {
                    to.on_watch_event(keys.leader, keys.lease, now);
                });
            });
        }
    }

    void come_back(Duration time) {
        note(kNoMember, "is back, and gives leases %.3f s", seconds_of(time));
        for (const auto& [lease, end] : std::map(leases_))
            end_at(lease, end + time);
        end_leases();
    }

    // ---- faults ----

    GroupFaults network_faults() const override {
        using enum GroupFault;
        return {{kCutLink, 4}, {kServerOutage, 1}, {kTamperWithServer, 1}, {kHealLinks, 3}};
    }

    void inject_network_fault(std::size_t who, std::size_t other, GroupFault fault) override {
        if (fault == GroupFault::kCutLink) {
            cut_.emplace(who, other == who ? who : kNoMember);
        } else if (fault == GroupFault::kServerOutage && now_ >= outage_until_) {
            const Duration time = between(0s, one_in(2) ? lease_ * 2 : 500ms);
            note(kNoMember, "is away");
            outage_until_ = now_ + time;
            push({.at = outage_until_,
                  .who = kNoMember,
                  .happens = [this, back = one_in(2) ? time : 0s] { come_back(back); },
                  .message = true});
        } else if (fault == GroupFault::kTamperWithServer && keys_.leader) {
            const bool restores = loses_tokens_;
            note(kNoMember, restores ? "is restored from a backup" : "loses `leader`");
            excused_ = keys_.leader->token;
            excused_until_ = now_ + lease_;
            if (restores) {
                change({{}, 0, 0, ++revision_});
            } else {
                change({{}, 0, keys_.token, keys_.token_revision});
            }
        } else if (fault == GroupFault::kHealLinks) {
            cut_.clear();
        }
    }

    void heal_network() override {
        cut_.clear();
        outage_until_ = now_;
        for (const auto& [lease, end] : std::map(leases_))
            end_at(lease, std::min(end, some_end(ends_within_)));
    }

    // A status is a write to the control plane, and then a watch event.
    std::optional<Duration> status_delay(std::size_t from, std::size_t to) override {
        if (now_ < outage_until_ || !sends(from) || !receives(to)) return std::nullopt;
        if (cut_.count({from, kNoMember}) != 0 || cut_.count({to, to}) != 0) return std::nullopt;
        const Duration delay = members_[from].delay + disk_ + members_[to].delay;
        return between(delay / 2, delay);
    }
    bool joined(const Member& member) const override { return member.process->informed(); }
    bool successor_is_in_time() const override {
        return 3 * disk_ + 8 * delay_ + 50ms < std::max<Duration>(lease_ / 4, 1s);
    }
    Duration expiry_max() const override { return ttl() * 103 / 100 + ends_within_; }
    // Allows for three writes: a revocation, a grant and a transaction.
    Duration election_max() const override { return 100ms + 16 * delay_ + 3 * disk_; }
    // The control plane restarts, and extends each lease to make up for the outage. A read may have to time
    // out and back off.
    Duration interrupt(Duration time) override {
        note(kNoMember, "is away");
        outage_until_ = now_ + time;
        push({outage_until_, kNoMember, [this, time] { come_back(time); }});
        return lease_ / 2;
    }

    const double speed_;
    const bool confirms_gone_;
    const bool has_foreign_cluster_;
    std::vector<Client> clients_;
    Instant reassigned_at_ = Instant::max();
    // A lease whose time is over ends within this time. etcd looks for such leases twice a second.
    const Duration ends_within_ = one_in(2) ? 500ms : 0ms;
    leadership::Keys keys_;
    std::map<LeaseId, Instant> leases_;  // when they end
    std::int64_t revision_ = 0;
    Instant outage_until_{};
    // Holds the arguments `process` and `to` of send() for each cut direction.
    std::set<std::pair<std::size_t, std::size_t>> cut_;
};

Summary simulate_keys(std::uint64_t seed, bool calm, bool trace) {
    return Claimants(seed, calm, trace).run();
}

}  // namespace
}  // namespace outrider::sim

int main(int argc, char** argv) {
    return outrider::sim::run(argc, argv, {"sim_leader_keys", outrider::sim::simulate_keys});
}
