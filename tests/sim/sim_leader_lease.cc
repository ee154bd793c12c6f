// Simulates the election through a Kubernetes Lease (control/leadership/lease_election.h). See candidates.h
// and progress.h for the guarantees, and runner.h for the arguments.
//
// The API server has one object, and behaves as Kubernetes 1.34 does. A write compares the version and the
// uid, and a write that changes nothing keeps the version. Requests and responses can be lost, or delayed by
// more than a lease. Watch events can be lost, delayed and reordered. The whole server may be unavailable for
// a while.
//
// A group may have only two members. One member may have a longer lease, and one may have a stopped wall
// clock. A person may label the Lease, remove its holder, delete it, or recreate it from an old copy. In all
// these cases, at most one gate may be open.
#include <set>
#include <tuple>

#include "control/leadership/lease_election.h"
#include "tests/base/draw.h"
#include "tests/sim/progress.h"

namespace outrider::sim {
namespace {

using leadership::LeaseElection;
using leadership::LeaseRecord;
using leadership::LeaseRequest;
using leadership::Wanted;

class Holders final : public Progress<LeaseElection> {
  public:
    Holders(std::uint64_t seed, bool calm, bool trace) : Progress(seed, calm, trace) {
        has_statuses_ = false;
        has_positions_ = false;
        if (one_in(2)) members_.resize(2);
        // A request takes at most a quarter of the lease, so a renewal can be retried after a conflict.
        disk_ = std::min(disk_, lease_ / 4 - 2 * delay_);
        // A new process cannot know the lease duration that a deleted Lease recorded.
        longest_ = !loses_tokens_ && one_in(3) ? 2 * lease_ : lease_;
        // A time before 1970 is written as 1970, so this clock appears to be stopped.
        if (!loses_tokens_ && one_in(4)) members_[1].wall = -24h;
    }

  private:
    using Result = std::optional<LeaseRecord>;  // none: a failure

    std::unique_ptr<LeaseElection> make(std::size_t who) override {
        const std::string secret = "secret " + std::to_string(random_.next());
        auto process = std::make_unique<LeaseElection>(
            LeaseElection::Settings{name(who), "host", 1, who == 0 ? longest_ : lease_, secret},
            random_.next(), local(members_[who]));
        // The third member has no store.
        process->set_store_works(who != 2);
        return process;
    }

    void send_pending(std::size_t who, Duration late) override {
        if (const std::optional<LeaseRequest> request = members_[who].process->take_request())
            ask(who, *request, late);
    }

    // The process gets exactly one result: the server's, or a timeout.
    void ask(std::size_t who, const LeaseRequest& request, Duration late) {
        const auto tell = [this, who, waits = std::make_shared<bool>(true),
                           incarnation = members_[who].incarnation](const Result& result) {
            Member& member = members_[who];
            if (!*waits) return;
            *waits = false;
            if (incarnation != member.incarnation) return;
            if (result) {
                member.process->on_response(*result, local(member));
            } else {
                member.process->on_failed(local(member));
            }
            settle(who);
        };
        const Duration disk = request.write ? between(disk_ / 2, disk_) : 0s;
        send(who, kNoMember, late + disk, [=, this] { serve(who, request, tell); });
        const Duration timeout = request.timeout;
        push({now_ + (injects_faults_ && one_in(20) ? between(0s, timeout) : timeout), who,
              [tell] { tell({}); }});
    }

    // Sends a message between a process and the API server. `to` is that process, or kNoMember
    // for the server.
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

    // ---- the API server ----

    void serve(std::size_t who, const LeaseRequest& request, const std::function<void(const Result&)>& tell) {
        if (now_ < outage_until_) {
            if (injects_faults_ && one_in(2))
                push({.at = outage_until_,
                      .who = kNoMember,
                      .happens = [=, this] { serve(who, request, tell); },
                      .message = true});
            return;
        }
        ++summary_.messages;
        const Result result = request.write ? put(who, *request.write) : stored_;
        if (!request.write) note(who, "reads version %s", stored_.version.c_str());
        send(who, who, 0s, [tell, result] { tell(result); });
    }

    Result put(std::size_t who, LeaseRecord record) {
        const bool matches = record.uid == stored_.uid && record.version == stored_.version;
        note(who, "writes holder '%s' and token %llu over version %s: %d", record.holder.c_str(),
             number(record.token), record.version.c_str(), matches);
        if (!matches) return std::nullopt;
        const auto content = [](const LeaseRecord& r) {
            return std::tie(r.uid, r.holder, r.lease, r.renewed.unix_micros, r.token, r.released, r.successor,
                            r.secret);
        };
        if (stored_.uid.empty()) {
            create(std::move(record));
        } else if (content(record) != content(stored_)) {
            change(std::move(record));
        }
        return stored_;
    }

    void create(LeaseRecord record) {
        record.uid = "uid " + std::to_string(revision_);
        record.released = false;  // refers to the old uid
        change(std::move(record));
    }

    void change(LeaseRecord record) {
        if (!record.uid.empty()) record.version = std::to_string(++revision_);
        stored_ = std::move(record);
        for (std::size_t i = 0; i < members_.size(); ++i) {
            if (injects_faults_ && one_in(20))
                push({.at = now_, .who = i, .happens = [this, i] { end_watch(i); }, .message = true});
            if (injects_faults_ && one_in(4)) continue;
            send(i, i, 0s, [this, i, event = stored_] {
                members_[i].process->on_watch_event(event, local(members_[i]));
                settle(i);
            });
        }
    }

    // ---- faults ----

    void end_watch(std::size_t who) {
        members_[who].process->refresh(local(members_[who]));
        settle(who);
    }

    GroupFaults network_faults() const override {
        using enum GroupFault;
        return {
            {kCutLink, 3}, {kServerOutage, 1}, {kTamperWithServer, 2}, {kSeekSuccessor, 1}, {kHealLinks, 2}};
    }

    void inject_network_fault(std::size_t who, std::size_t other, GroupFault fault) override {
        if (fault == GroupFault::kCutLink) {
            cut_.emplace(who, other == who ? who : kNoMember);
        } else if (fault == GroupFault::kServerOutage && now_ >= outage_until_) {
            note(kNoMember, "is away");
            outage_until_ = now_ + between(0s, one_in(2) ? lease_ * 2 : 500ms);
        } else if (fault == GroupFault::kServerOutage || fault == GroupFault::kTamperWithServer) {
            if (!stored_.uid.empty()) interfere();
        } else if (fault == GroupFault::kSeekSuccessor && members_[who].process) {
            const Wanted wanted = other == who ? Wanted::kMemberWithStore : Wanted::kAnyMember;
            seek_successor(who, one_in(3) ? Wanted::kNobody : wanted);
        } else {
            cut_.clear();
        }
    }

    void seek_successor(std::size_t who, Wanted wanted) {
        note(who, "seeks a successor of kind %d", static_cast<int>(wanted));
        members_[who].process->seek_successor(wanted, local(members_[who]));
        settle(who);
    }

    // Tokens survive a deletion only if the clocks are correct.
    void interfere() {
        enum Edit { kLabel, kRemoveHolder, kDelete, kRecreate, kCopy };
        const Edit edit =
            loses_tokens_
                ? draw_case<Edit>(random_, {{kLabel}, {kRemoveHolder}, {kDelete}, {kRecreate}, {kCopy}})
                : draw_case<Edit>(random_, {{kLabel}, {kRemoveHolder}});
        LeaseRecord record = stored_;
        if (edit == kLabel || edit == kRemoveHolder) {
            note(kNoMember, edit == kLabel ? "gets a label" : "loses its holder");
            if (edit == kRemoveHolder) record.holder.clear();
            change(record);
        } else if (edit == kDelete) {
            note(kNoMember, "is deleted");
            change({});
        } else if (edit == kRecreate && !copy_.uid.empty()) {
            note(kNoMember, "is created again from version %s", copy_.version.c_str());
            change({});
            create(copy_);
        } else {
            copy_ = record;
        }
    }

    void heal_network() override {
        cut_.clear();
        outage_until_ = now_;
    }

    std::optional<Duration> status_delay(std::size_t, std::size_t) override { return std::nullopt; }
    bool joined(const Member& member) const override { return member.process->informed(); }
    Duration timeout_max() const { return std::max<Duration>(longest_ / 3, 1s); }
    // A process that missed the last renewal finds it with a read, which may first have to time out.
    Duration expiry_max() const override {
        const Duration recorded = std::chrono::ceil<std::chrono::seconds>(longest_);
        return (recorded + (watch_was_sound_ ? 0s : longest_ * 3 / 2 + timeout_max())) * 103 / 100;
    }
    // Allows for three writes: a renewal in flight, a release, and the successor's write.
    Duration election_max() const override { return 100ms + 10 * delay_ + 3 * disk_; }
    // The holder may have stopped renewing, and a request may have to time out and back off.
    Duration interrupt(Duration time) override {
        note(kNoMember, "is away");
        outage_until_ = now_ + time;
        return timeout_max() + longest_ / 10;
    }
    // By the time this runs, the faults have ended.
    void check_redundancy() override {
        watch_was_sound_ = true;
        for (const Member& member : members_) {
            if (member.process->secret() != stored_.secret) fail("a member does not have the Lease's secret");
        }
        const std::size_t leader = leader_or_any();
        const auto finds = [&](Wanted wanted) {
            seek_successor(leader, wanted);
            run_until(now_ + 2 * election_max());
            return members_[leader].process->has_successor();
        };
        for (const bool stores_work : {false, true}) {
            for (const Member& member : members_)
                member.process->set_store_works(stores_work);
            if (finds(Wanted::kNobody)) fail("the leader has a successor, but seeks none");
            if (!finds(Wanted::kAnyMember)) fail("the leader finds no successor");
            if (finds(Wanted::kMemberWithStore) != stores_work)
                fail("the leader misjudges whether a successor has a store");
        }
        if (finds(Wanted::kNobody)) fail("the leader keeps its successor, but seeks none");
    }

    Duration longest_{};
    bool watch_was_sound_ = false;
    LeaseRecord stored_, copy_;
    std::uint64_t revision_ = 0;
    Instant outage_until_{};
    // Holds the arguments `process` and `to` of send() for each cut direction.
    std::set<std::pair<std::size_t, std::size_t>> cut_;
};

Summary simulate_lease(std::uint64_t seed, bool calm, bool trace) {
    return Holders(seed, calm, trace).run();
}

}  // namespace
}  // namespace outrider::sim

int main(int argc, char** argv) {
    return outrider::sim::run(argc, argv, {"sim_leader_lease", outrider::sim::simulate_lease});
}
