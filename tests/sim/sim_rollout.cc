// Rollouts on virtual time: the cores of control/rollout over a real store::Store. runner.h has the
// arguments.
//
// Requests and responses are lost, late or repeated. Sidecars join, drain, crash, reload, lose the quorum, a
// stored text or their disk. Operators race, press Ctrl-C and are killed. The quorum is restored from an old
// backup. Some sidecars refuse a text, and some texts crash. A client writes false reports.
// In every sixth seed versions are signed, and sidecars also offer their commits to each other.
//
// In every seed:
//   * No trial begins and no `apply` commits unless each registered sidecar accepts the text.
//   * A sidecar serves only what was committed, or tried on it. It says yes only with the text on its disk.
//   * No trial outlives the lease of its operator, or that of its canary.
//   * A sidecar never begins to serve a version that is older than a commit of which it knows or once knew.
//   * Without the quorum, a start waits 30 s before it serves the own file, or passes over its last yes.
//   * A committed version crashes a sidecar three times in a minute at most.
//   * An operator hears the truth about the commit.
//   * When the harm is over, a good version reaches everybody.
//   * An undo then commits within a second, in spite of a dead sidecar, new sidecars and a false report.
//   * An undo commits once, only a text that was in use, and loses no safety unasked. Without --to it commits
//     nothing after an undone trial. `abort` commits nothing, and a dry run leaves nothing.
#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <set>

#include <fmt/format.h>

#include "base/ed25519.h"
#include "base/random.h"
#include "control/rollout/coordinator.h"
#include "control/rollout/participant.h"
#include "control/rollout/undo.h"
#include "control/store/store.h"
#include "tests/sim/runner.h"

namespace outrider::sim {
namespace {

using namespace rollout;  // NOLINT: the subject of this file

class Service {
  public:
    Service(std::uint64_t seed, bool calm, bool trace)
        : random_(seed),
          harming_(!calm),
          trace_(trace),
          private_key_(seed % 6 == 0 ? "ed25519-private:" + std::string(64, '1') : "") {}

    Summary run() {
        for (std::uint64_t i = random_.below(4) + 2; i-- != 0;) {
            sidecars_.emplace_back().name = std::string(1, static_cast<char>('a' + i));
            if (!one_in(3)) start(sidecars_.back());
        }
        tick();
        harm();
        run_for(between(20s, 70s));
        harming_ = false;
        for (Operator& one : operators_)
            one.stop(now_);
        run_for(kLateMax + kLease + 2s);
        for (Sidecar& sidecar : sidecars_)
            start(sidecar);
        run_for(3s);
        const Operator& last = operate();
        // A trial of up to 8 s ends with the second reports, after 9 s, and the judge gives stragglers 1 s.
        const std::uint64_t crashes = summary_.crashes;
        run_for(12s);
        // The old version may crash the sidecars that the canaries are compared with. The judge then rightly
        // waits for the first report of a new process. That version rests for a minute, so this happens once.
        if (summary_.crashes != crashes) run_for(Meter::kFirstReport);
        for (const Sidecar& sidecar : sidecars_) {
            const bool serves = sidecar.up && sidecar.core->serving().id == last.core->version();
            expect(serves && committed_.contains(last.core->version()),
                   "a good version did not reach " + sidecar.name);
        }
        if (one_in(3)) undo_against_all_odds(last);
        for (const Operator& one : operators_)
            check_ending(one);
        summary_.ended = now_;
        return summary_;
    }

  private:
    static constexpr Duration kLateMax = 6s;

    struct Client {
        std::string name;
        bool up = false;
        std::uint64_t life = 0;
        store::LeaseId lease;
        Instant renewed{}, cut_until{}, wakes{};
        Instant ended = Instant::max();
        void stop(Instant now) {
            if (std::exchange(up, false)) ended = now;
            lease = {};
            ++life;
        }
    };
    struct Sidecar : Client {
        std::optional<Participant> core;
        Participant::Condition condition;
        Saved disk;
        VersionId last_yes;
        Instant started{};
        std::uint64_t floor = 0;       // the newest commit that it must remember
        std::vector<Instant> crashes;  // by disk.trying
    };
    struct Operator : Client {
        std::unique_ptr<Command> core;
        Plan plan;
        std::optional<Undo::Wish> wish;
        bool too_late = false;  // began after an undone trial
        bool voted = false;
        bool committed = false;
    };

    bool one_in(std::uint64_t n) { return random_.below(n) == 0; }
    Duration between(Duration low, Duration high) { return uniform(low, high, random_); }
    Duration delay() { return between(1ms, !harming_ || !one_in(5) ? 10ms : one_in(10) ? kLateMax : 400ms); }
    bool cut(const Client& client) const { return harming_ && now_ < client.cut_until; }
    void expect(bool holds, const std::string& otherwise) {
        if (!holds && !summary_.violation) summary_.violation = otherwise;
    }
    void note(const std::string& who, const std::string& what) const {
        if (trace_) fmt::print("{:10.6f} {} {}\n", seconds_of(now_.time_since_epoch()) - 1, who, what);
    }
    void after(Duration time, std::function<void()> happens) {
        events_.emplace(now_ + time, std::move(happens));
    }
    // Gives a process an input, unless it has ended meanwhile.
    template <typename Who>
    void give(Who& who, Duration time, std::function<void()> input) {
        after(time, [this, &who, life = who.life, input = std::move(input)] {
            if (!who.up || who.life != life) return;
            input();
            ++summary_.steps;
            if (who.up) step(who);
        });
    }
    template <typename Who>
    void wake(Who& who, Instant at) {
        if (at == Instant::max() || (who.wakes > now_ && who.wakes <= at)) return;
        who.wakes = at;
        give(who, at - now_, [] {});
    }
    void run_for(Duration time) {
        for (const Instant end = now_ + time; now_ < end && !summary_.violation;) {
            const auto event = events_.extract(events_.begin());
            now_ = event.key();
            summary_.digest =
                mix64(summary_.digest + static_cast<std::uint64_t>(now_.time_since_epoch().count()));
            event.mapped()();
        }
    }

    // ---- the quorum ----

    static TxnResult result_of(const store::Response& response) {
        TxnResult out{response.revision, {}};
        for (const store::OpResponse& part : std::get<store::TxnResponse>(response.body).responses) {
            if (const auto* range = std::get_if<store::RangeResponse>(&part.body))
                out.keys.insert(out.keys.end(), range->kvs.begin(), range->kvs.end());
        }
        return out;
    }

    template <typename Request>
    store::Response apply(const Request& request, const std::string& by = {}) {
        log_.emplace_back().request = request;
        const store::Store::Applied applied = store_->apply(log_.size(), log_.back());
        for (const store::Record* const event : applied.events) {
            if (event->key().starts_with(keys_.rollouts()))
                rollouts_changed(by, event->key() == keys_.current());
        }
        return applied.response;
    }

    void rollouts_changed(const std::string& by, bool commit) {
        View view = keys_.view_of(result_of(store_->read({{}, {get(keys_.prefix)}, {}})));
        const VersionId id = commit ? view.current->id : view.next->id;
        note(by, commit ? "commits " + encode(view.current.value) : "next is " + encode(view.next.value));
        const auto writer = std::find_if(operators_.begin(), operators_.end(),
                                         [&](const Operator& one) { return one.name == by; });
        const bool undo = writer != operators_.end() && writer->wish;
        if (commit && undo) check_undo(*writer, view.versions[id.number]->text);
        expect(!id.dry_run() || (!commit && view.next->canaries.empty()), "a dry run is served");
        for (Sidecar& sidecar : sidecars_) {
            const View::Sidecar& known = view.sidecars[sidecar.name];
            if (!undo && (commit || !view.next->canaries.empty()) && known.registration &&
                !known.report->draining)
                expect(!refuses(sidecar, view.versions[id.number]->text),
                       "a version is used that the registered " + sidecar.name + " refuses");
            if (!cut(sidecar) && !(harming_ && one_in(20)))
                give(sidecar, delay(), [&sidecar] { sidecar.core->presence().on_changed(); });
        }
        for (Operator& one : operators_) {
            if (one.name != by) continue;
            one.committed |= commit;
            for (const std::string& canary : view.next->canaries)
                trials_[{id, canary}] = &one;
        }
        for (Sidecar& sidecar : sidecars_) {
            if (listed(view.next->canaries, sidecar.name) && one_in(4))
                after(between(0s, 4s), [this, &sidecar] { harm(sidecar, random_.below(3)); });
        }
        if (commit) committed_.insert(id);
        if (commit && harming_ && one_in(4)) miss_commit(some_sidecar());
        if (commit) texts_in_use_.push_back(view.versions[id.number]->text);
        tried_ = !commit && (tried_ || !view.next->canaries.empty());
        trial_undone_ = !commit && (trial_undone_ || (tried_ && !view.next));
        for (Operator& one : operators_)
            one.too_late &= !commit;
        summary_.commits += commit ? 1 : 0;
    }

    // The sender gets one callback: the reply, or null after its timeout. The request may still take effect
    // later.
    template <typename Who>
    void send(Who& who, const store::TxnRequest& txn, const std::function<void(const TxnResult*)>& done) {
        ++summary_.messages;
        const auto waits = std::make_shared<bool>(true);
        const auto tell = [this, &who, life = who.life, waits, done](const std::optional<TxnResult>& reply) {
            if (who.life == life && std::exchange(*waits, false))
                give(who, 0s, [done, reply] { done(reply ? &*reply : nullptr); });
        };
        const auto lost = [this, &who] { return cut(who) || (harming_ && one_in(50)); };
        after(2s, [tell] { tell(std::nullopt); });
        for (int copies = lost() ? 0 : harming_ && one_in(20) ? 2 : 1; copies > 0; --copies) {
            after(delay(), [this, &who, txn, tell, lost] {
                const store::Response response =
                    store::Store::read_only(txn) ? store_->read(txn) : apply(txn, who.name);
                if (response.status == store::Status::kOk && !lost())
                    after(delay(), [tell, reply = result_of(response)] { tell(reply); });
            });
        }
    }

    void grant(Client& client) {
        client.lease = {++last_lease_};
        apply(store::LeaseGrantRequest{client.lease, kLease / 1s});
        client.renewed = renewed_[client.lease] = now_;
    }
    // Returns false once the client knows that its lease is lost.
    bool renew(Client& client) {
        if (cut(client)) return now_ < client.renewed + kLease;
        if (!renewed_.contains(client.lease)) return false;
        client.renewed = renewed_[client.lease] = now_;
        return true;
    }
    void revoke(store::LeaseId lease) {
        renewed_.erase(lease);
        apply(store::LeaseRevokeRequest{lease});
    }

    void restore() {
        note("-", "the quorum is restored");
        restored_at_ = now_;
        log_.resize(random_.below(log_.size()));
        store_ = std::make_unique<store::Store>();
        for (std::size_t i = 0; i < log_.size(); ++i)
            store_->apply(i + 1, log_[i]);
        store_->bump_revision(1'000'000);
        renewed_.clear();
        for (const auto& [id, lease] : store_->leases().all())
            renewed_[id] = now_;
        for (Sidecar& sidecar : sidecars_)
            give(sidecar, delay(), [&sidecar] { sidecar.core->presence().on_changed(); });
    }

    void tick() {
        for (const auto& [lease, at] : std::map(renewed_)) {
            if (now_ >= at + kLease) revoke(lease);
        }
        for (Sidecar& sidecar : sidecars_)
            give(sidecar, 0s, [this, &sidecar] { live(sidecar); });
        for (Operator& one : operators_) {
            if (one.up && !renew(one)) give(one, 0s, [this, &one] { one.core->abort(now_, "lease lost"); });
        }
        after(1s, [this] { tick(); });
    }

    // ---- sidecars ----

    static bool refuses(const Sidecar& sidecar, const std::string& text) {
        return text.starts_with("not for " + sidecar.name);
    }
    static std::string text_of(const Version& version) { return version.text ? *version.text : ""; }

    void start(Sidecar& sidecar) {
        if (std::exchange(sidecar.up, true)) return;
        note(sidecar.name, "starts");
        sidecar.core.emplace(Participant::Settings{keys_, sidecar.name, std::to_string(random_.next()), "0"},
                             sidecar.disk, now_);
        if (!private_key_.empty()) sidecar.core->trust({ed25519::public_key_of(private_key_)});
        sidecar.condition = {"address", true, false, {}};
        sidecar.wakes = {};
        sidecar.started = now_;
        give(sidecar, 0s, [this, &sidecar] { live(sidecar); });
    }

    void crash(Sidecar& sidecar) {
        note(sidecar.name, "ends");
        ++summary_.crashes;
        sidecar.stop(now_);
        if (one_in(2)) after(between(0s, 3s), [this, &sidecar] { start(sidecar); });
    }

    void gossip(const Sidecar& from, Sidecar& to) {
        if (!from.up || !to.core->on_offer(from.name, from.core->offer())) return;
        give(to, delay(), [&from, &to, text = text_of(from.core->committed())] {
            to.core->on_offered_text(from.name, text);
        });
    }

    void live(Sidecar& sidecar) {
        if (sidecar.lease.value != 0 && !renew(sidecar)) {
            sidecar.core->presence().on_lease(sidecar.lease = {});
        } else if (sidecar.lease.value == 0 && !cut(sidecar)) {
            grant(sidecar);
            sidecar.core->presence().on_lease(sidecar.lease);
        }
        if (!private_key_.empty() && one_in(2)) gossip(some_sidecar(), sidecar);
        sidecar.condition.totals.requests += 20;
        sidecar.condition.totals.routes["main/all"].requests += 20;
        if (text_of(sidecar.core->serving()).starts_with("fails"))
            sidecar.condition.totals.routes["main/all"].failures += 20;
    }

    void step(Sidecar& sidecar) {
        while (const auto effect = sidecar.core->poll(now_, sidecar.condition)) {
            std::visit([&](const auto& one) { this->carry_out(sidecar, one); }, *effect);
            if (!sidecar.up) return;
        }
        wake(sidecar, sidecar.core->wake_at(now_));
        const Report report = sidecar.core->report();
        expect(!sidecar.disk.accepted.id.dry_run(), sidecar.name + " stores a dry run");
        if (report.why.empty() && report.checked.number != 0 && !report.checked.dry_run() &&
            std::exchange(sidecar.last_yes, report.checked) != report.checked)
            expect(sidecar.disk.accepted.id == report.checked,
                   sidecar.name + " says yes before the text is on its disk");
        const VersionId& id = sidecar.core->serving().id;
        if (committed_.contains(id) || sidecar.core->suspended()) return;
        const auto trial = trials_.find({id, sidecar.name});
        if (trial == trials_.end())
            return expect(false,
                          sidecar.name + " serves a version that is neither committed nor tried on it");
        expect(sidecar.lease.value != 0, "the canary " + sidecar.name + " outlives its own lease");
        // A canary whose reads are lost needs a lease of time to notice that `next` has expired.
        const Instant ended = std::max(trial->second->ended, restored_at_);
        expect(now_ - 2 * kLease - 1s <= ended, "a trial outlives the lease of its operator");
    }

    void carry_out(Sidecar& sidecar, const Participant::SendTxn& ask) {
        send(sidecar, ask.txn, [this, &presence = sidecar.core->presence()](const TxnResult* reply) {
            reply != nullptr ? presence.on_response(now_, *reply) : presence.on_failure(now_);
        });
    }
    void carry_out(Sidecar& sidecar, const Participant::Fetch& fetch) {
        send(sidecar, {{}, {get(keys_.version(fetch.id.number))}, {}},
             [this, &sidecar, id = fetch.id](const TxnResult* reply) {
                 if (reply == nullptr) return sidecar.core->on_text(now_, id, std::nullopt);
                 sidecar.core->on_text(now_, id, keys_.view_of(*reply).versions[id.number]->text);
             });
    }
    void carry_out(Sidecar& sidecar, const Participant::Check& check) {
        give(sidecar, delay(), [&sidecar, check] {
            sidecar.core->on_checked(check.round,
                                     refuses(sidecar, text_of(check.version)) ? Lines{"no"} : Lines{}, {});
        });
    }
    void carry_out(Sidecar& sidecar, const Participant::Save& save) {
        give(sidecar, delay(), [this, &sidecar, save] {
            store(sidecar, save.saved);
            sidecar.core->on_saved("");
        });
    }
    void carry_out(Sidecar& sidecar, const Participant::Serve& serve) {
        const std::string text = text_of(serve.version);
        note(sidecar.name, fmt::format("serves {}: {}", serve.version.id.number, text));
        expect(!refuses(sidecar, text), sidecar.name + " serves a version that it refuses");
        if (serve.version != Version::none()) check_age(sidecar, serve.version.id);
        if (!text.starts_with("crashes")) return sidecar.core->on_served(now_, serve.version, {});
        const bool counts = now_ - sidecar.started < 60s && !sidecar.condition.draining;
        expect(!counts || sidecar.disk.trying == serve.version.id,
               "a crash of " + sidecar.name + " leaves no trace");
        if (serve.version == sidecar.core->committed() && !sidecar.condition.draining)
            sidecar.crashes.push_back(now_);
        const std::size_t count = sidecar.crashes.size();
        expect(count <= 3 || now_ - sidecar.crashes[count - 2] >= 60s,
               "a version that has crashed " + sidecar.name + " three times gets no rest");
        crash(sidecar);
        after(100ms, [this, &sidecar] { start(sidecar); });
    }

    void store(Sidecar& sidecar, const Saved& saved) {
        expect(
            !saved.never_rolled_out || sidecar.disk.never_rolled_out || sidecar.core->presence().informed(),
            sidecar.name + " stores version 0 without the quorum");
        if (saved.trying != sidecar.disk.trying) sidecar.crashes.clear();
        sidecar.disk = saved;
        sidecar.floor = std::max(sidecar.floor, saved.current.id.number);
    }

    // Runs when the sidecar begins to serve `id`.
    void check_age(Sidecar& sidecar, const VersionId& id) {
        const Participant& core = *sidecar.core;
        const View& view = core.presence().view();
        // A trial begins, or a canary goes back.
        if (listed(view.next->canaries, sidecar.name) && id == view.next->id) return;
        if (core.canary() && !core.suspended()) return;
        expect(id.number >= std::max(sidecar.floor, view.current->id.number),
               sidecar.name + " serves an older version");
        sidecar.floor = id.number;
        if (core.presence().informed() || now_ - sidecar.started >= 30s) return;
        expect(id.number != 0 || sidecar.disk.never_rolled_out,
               sidecar.name + " does not wait for the quorum");
        const VersionId& yes = sidecar.last_yes;
        expect(yes.number <= id.number || !committed_.contains(yes) ||
                   trials_.contains({yes, sidecar.name}) || restored_at_ != Instant{},
               sidecar.name + " passes over a commit for which it has voted");
    }

    // ---- operators ----

    Sidecar& some_sidecar() { return sidecars_[random_.below(sidecars_.size())]; }

    Operator& operate(std::optional<Undo::Wish> wish = {}) {
        Operator& one = operators_.emplace_back();
        one.name = fmt::format("ctl{}", ++summary_.operations);
        one.up = true;
        grant(one);
        Sidecar& picky = some_sidecar();
        const std::string kinds[] = {
            "good", "good", "good", "not for " + picky.name, "fails", "crashes", "not for " + picky.name};
        Plan& plan = one.plan;
        plan.keys = keys_;
        plan.by = one.name;
        plan.at = fmt::format("{:020}", now_.time_since_epoch().count());
        plan.private_key = private_key_;
        plan.text = kinds[harming_ ? random_.below(std::size(kinds)) : 0] + " by " + one.name;
        if (harming_ && one_in(3)) plan.text += " with callers";
        if (one_in(2)) plan.allow = {"callers"};
        plan.dry_run = harming_ && !wish && one_in(8);
        plan.trial = one_in(2);
        plan.canary_share = random_.unit();
        plan.watch = between(0s, 8s);
        note(one.name, wish ? "undoes or aborts" : "applies " + plan.text);
        if (wish) {
            wish->compare = lost_callers;
            one.too_late = trial_undone_ && !wish->to;
            one.core = std::make_unique<Undo>(plan, *wish, one.lease, random_.next(), now_);
        } else {
            one.core = std::make_unique<Coordinator>(plan, one.lease, random_.next(), now_);
        }
        one.wish = std::move(wish);
        give(one, 0s, [] {});
        latecomer_ = &picky;
        return one;
    }

    void step(Operator& one) {
        for (const Command::Line& line : one.core->take_lines()) {
            note(one.name, line.step + " " + line.text);
            one.voted |= line.step == "check";
        }
        if (one.core->outcome()) {
            if (!cut(one)) revoke(one.lease);
            return one.stop(now_);
        }
        if (const auto txn = one.core->poll(now_)) {
            // A sidecar that registers between the votes and the write is the hard case.
            if (one.voted && !store::Store::read_only(*txn) && one_in(2)) start(*latecomer_);
            send(one, *txn, [this, &one](const TxnResult* reply) {
                reply != nullptr ? one.core->on_response(now_, *reply)
                                 : one.core->on_failure(now_, "no response");
            });
        }
        wake(one, one.core->wake_at());
    }

    void check_ending(const Operator& one) {
        const VersionId& id = one.core->version();
        if (restored_at_ != Instant{} || id.number == 0) return;
        const bool claims_commit = one.core->outcome() == Command::Outcome::kDone ||
                                   one.core->outcome() == Command::Outcome::kPartial;
        // Two undos that race share one commit.
        if (claims_commit && !one.plan.dry_run)
            expect(one.wish ? committed_.contains(id) : one.committed, one.name + " claims a commit");
        if (one.core->outcome() == Command::Outcome::kFailed)
            expect(!one.committed, one.name + " denies its commit");
        if (one.plan.dry_run)
            expect(result_of(store_->read({{}, {get(keys_.version(id.number))}, {}})).keys.empty(),
                   "a dry run stays in the history");
    }

    static std::vector<Undo::Loss> lost_callers(const std::string& before, const std::string& after) {
        if (!before.ends_with("callers") || after.ends_with("callers")) return {};
        return {{"callers", "lost"}};
    }

    void check_undo(const Operator& one, const std::string& text) {
        expect(!one.wish->abort, "an abort commits");
        expect(listed(texts_in_use_, text), "an undo restores a text that was never in use");
        if (restored_at_ != Instant{}) return;
        expect(!one.committed, "an undo commits twice");
        expect(!one.too_late, "an undo after an undone trial takes back the current version");
        expect(text.empty() || !one.plan.allow.empty() || lost_callers(texts_in_use_.back(), text).empty(),
               "an undo loses a safety unasked");
    }

    void undo_against_all_odds(const Operator& good) {
        const Operator& bad = operate();
        while (bad.up && !summary_.violation)
            run_for(1s);
        sidecars_.front().stop(now_);
        lie();
        const Operator& undo = operate(Undo::Wish{});
        for (int i = 0; i < 1000 && !undo.committed; ++i) {
            apply(store::PutRequest{keys_.registry() + "new", std::to_string(i), undo.lease});
            run_for(1ms);
        }
        expect(undo.committed, "an undo does not commit within a second");
        run_for(4s);
        expect(undo.core->outcome() == Command::Outcome::kDone, "an undo waits for a dead sidecar");
        for (const Sidecar& sidecar : sidecars_) {
            expect(!sidecar.up || text_of(sidecar.core->serving()) == good.plan.text,
                   "an undo did not reach " + sidecar.name);
        }
    }

    // ---- what goes wrong ----

    void harm() {
        if (!harming_) return;
        after(between(0s, one_in(3) ? 100ms : pause_), [this] { harm(); });
        const std::uint64_t what = random_.below(20);
        if (what < 7) {
            const std::optional<std::uint64_t> to[] = {std::nullopt, random_.below(committed_.size() + 2)};
            one_in(4) ? operate(Undo::Wish{.abort = what == 0, .to = to[what / 5]}) : operate();
        } else if (what < 14) {
            harm(some_sidecar(), what - 7);
        } else if (what == 14 && one_in(4) && restored_at_ == Instant{}) {
            restore();
        } else if (what == 15 && one_in(2)) {
            lie();
        }
        for (Operator& one : operators_) {
            if (!one.up || what < 17) continue;
            note(one.name, fmt::format("suffers {}", what));
            if (what == 17) one.stop(now_);
            if (what == 18) one.cut_until = now_ + between(0s, 15s);
            if (what == 19) give(one, 0s, [this, &one] { one.core->abort(now_, "Ctrl-C"); });
        }
    }

    void miss_commit(Sidecar& sidecar) {
        sidecar.cut_until = now_ + between(0s, 40s);
        if (sidecar.up) crash(sidecar);
    }

    void lie() {
        Client liar;
        if (one_in(2)) grant(liar);
        Report report;
        report.serves = one_in(2) ? kNumberMax - random_.below(3) : random_.below(1000);
        report.checked.number = random_.below(committed_.size() * 3);
        report.why = {"no"};
        report.draining = one_in(2);
        note("liar", encode(report));
        apply(store::TxnRequest{{},
                                {put(keys_.registry() + "liar", "{}", liar.lease),
                                 put(keys_.reports() + "liar", encode(report), liar.lease)},
                                {}});
    }

    void harm(Sidecar& sidecar, std::uint64_t what) {
        if (!harming_) return;
        note(sidecar.name, fmt::format("suffers {}", what));
        if (!sidecar.up) {
            if (what == 0) {
                store(sidecar, {});
                sidecar.floor = 0;
                sidecar.last_yes = {};
            }
            if (what == 1 || what == 2) sidecar.cut_until = now_ + between(0s, 40s);
            if (what == 2 || what == 3) sidecar.disk.current.text = nullptr;
            start(sidecar);
        } else if (what == 0) {
            crash(sidecar);
        } else if (what == 1) {
            sidecar.cut_until = now_ + between(0s, 20s);
        } else if (what == 2) {
            give(sidecar, 0s, [&sidecar] { sidecar.condition.draining = true; });
            give(sidecar, between(0s, 3s), [this, &sidecar] {
                store(sidecar, sidecar.core->leave());
                if (!sidecar.core->voting()) revoke(sidecar.lease);
                crash(sidecar);
            });
        } else if (what == 3) {
            give(sidecar, 0s, [&core = *sidecar.core] {
                if (core.started() && !core.voting()) core.on_reloaded();
            });
        } else if (what == 4) {
            give(sidecar, 0s, [&sidecar] { sidecar.condition.ready = !sidecar.condition.ready; });
        }
    }

    Random random_;
    const Duration pause_ = between(2s, 10s);  // between harms, at most
    bool harming_;
    const bool trace_;
    const std::string private_key_;
    const Keys keys_{"outrider/", "ledger"};
    Summary summary_;
    Instant now_{1s}, restored_at_{};
    std::multimap<Instant, std::function<void()>> events_;
    std::unique_ptr<store::Store> store_ = std::make_unique<store::Store>();
    std::vector<store::Command> log_;
    std::map<store::LeaseId, Instant> renewed_;
    std::int64_t last_lease_ = 0;
    std::deque<Sidecar> sidecars_;
    Sidecar* latecomer_ = nullptr;
    std::deque<Operator> operators_;
    std::vector<std::string> texts_in_use_{""};  // the current one is last
    bool tried_ = false, trial_undone_ = false;  // since the last commit
    std::set<VersionId> committed_{VersionId{}};
    std::map<std::pair<VersionId, std::string>, const Operator*> trials_;  // by version and canary
};

Summary simulate_rollouts(std::uint64_t seed, bool calm, bool trace) {
    return Service(seed, calm, trace).run();
}

}  // namespace
}  // namespace outrider::sim

int main(int argc, char** argv) {
    return outrider::sim::run(argc, argv, {"sim_rollout", outrider::sim::simulate_rollouts});
}
