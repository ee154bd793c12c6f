// Simulates signed config versions that spread by gossip. Each machine runs a swim::Swim and a
// rollout::Participant. See runner.h for the arguments. `sim_versions --figures 3000` measures a large
// service.
//
// Only machine 0 can reach the control plane, and either 5% or all of the datagrams are lost. Machine 1 has
// the gossip key, and offers forged, replayed and foreign versions. Every seed checks that:
//   * All other sidecars serve each commit within 10 s. So does a sidecar that starts without saved state and
//     without the control plane.
//   * A sidecar serves only committed versions, and its version number never decreases.
//   * Machine 0 learns exactly which members are missing the version.
#include <cstdlib>

#include "base/ed25519.h"
#include "control/rollout/participant.h"
#include "tests/base/draw.h"
#include "tests/sim/gossip_network.h"
#include "tests/sim/runner.h"

namespace outrider::sim {
namespace {

using namespace rollout;  // NOLINT: the subject of this file

class SignedService : public GossipNetwork {
  public:
    using GossipNetwork::GossipNetwork;

    Summary play(bool calm) {
        begin(4 + random_.below(12));
        const bool udp_blocked = !calm && random_.below(4) == 0;
        if (calm || udp_blocked) loss_ = calm ? 0 : 1;
        if (udp_blocked) pass(20s);
        for (const char* const text : {"one", "two", "", "one"})
            commit(text);
        expect_names();
        if (!udp_blocked) {
            machines_[0].process.reset();
            machines_.emplace_back();
            start(machines_.size() - 1, 2);
            add_sidecar();
            await_all();
        }
        summary_.ended = now_;
        return summary_;
    }

    bool measure(std::size_t count) {
        begin(count);
        for (const char* const text : {"one", "two"})
            std::printf("%zu sidecars, 5%% loss: all serve a commit after %.1f s\n", count,
                        seconds_of(commit(text)));
        expect_names();
        std::puts(summary_.violation.value_or("no forged, replayed or foreign version was served").c_str());
        return !summary_.violation;
    }

  private:
    static constexpr std::size_t kAttacker = 1;

    void begin(std::size_t count) {
        loss_ = 0.05;
        machines_.reserve(count + 1);
        start_acquainted(count);
        while (sidecars_.size() < count)
            add_sidecar();
        pass(2s);
    }

    Current signed_by(const std::string& key, const Keys& keys, std::uint64_t number,
                      const std::string& text) {
        const VersionId id{number, sha256_of(text)};
        texts_[id.sha256] = text;
        return {id, 0, sign_commit(key, keys, id, "noon")};
    }

    Duration commit(const std::string& text) {
        commits_.push_back(signed_by(private_key_, keys_, commits_.size(), text));
        ++summary_.commits;
        sidecars_[0]->presence().on_changed();
        step(0);
        return await_all();
    }

    Duration await_all() {
        const Instant began = now_;
        for (std::size_t who = 0; who < sidecars_.size(); ++who) {
            while (who != kAttacker && !summary_.violation &&
                   sidecars_[who]->serving().id != commits_.back().id) {
                pass(100ms);
                if (now_ - began > 10s)
                    violate("a commit did not reach m" + std::to_string(who) + " in 10 s");
            }
        }
        return now_ - began;
    }

    void expect_names() {
        for (int second = 0; second < 30; ++second) {
            pass(1s);
            Unregistered seen = machines_[0].process->unregistered();
            const std::size_t current =
                std::erase_if(seen, [&](const auto& one) { return one.second == commits_.back().id.number; });
            if (current == sidecars_.size() - 2 && seen.contains("m1")) return;
        }
        violate("the registered sidecar does not know who lacks the version");
    }

    Current false_offer() {
        const std::uint64_t number = commits_.size() + 5;
        const Current& real = commits_[random_.below(commits_.size())];
        Next canary_phase;
        canary_phase.id = {number, sha256_of("evil")};
        enum Forgery {
            kUnsigned,
            kCanaryPhaseSignature,
            kOtherNumber,
            kOtherText,
            kOtherKey,
            kOtherService,
            kOtherPrefix,
            kReplay
        };
        const Forgery forgery = draw_case<Forgery>(random_, {{kUnsigned},
                                                             {kCanaryPhaseSignature},
                                                             {kOtherNumber},
                                                             {kOtherText},
                                                             {kOtherKey},
                                                             {kOtherService},
                                                             {kOtherPrefix},
                                                             {kReplay}});
        switch (forgery) {
            case kUnsigned:
                return {canary_phase.id};
            case kCanaryPhaseSignature:
                return {canary_phase.id, 0, "/" + sign_canary_phase(private_key_, keys_, canary_phase)};
            case kOtherNumber:
                return {{number, real.id.sha256}, 0, real.signature};
            case kOtherText:
                return {{real.id.number, canary_phase.id.sha256}, 0, real.signature};
            case kOtherKey:
                return signed_by("ed25519-private:" + std::string(64, '2'), keys_, number, "evil");
            case kOtherService:
                return signed_by(private_key_, {keys_.prefix, "orders"}, number, "evil");
            case kOtherPrefix:
                return signed_by(private_key_, {"staging/", keys_.service}, number, "evil");
            case kReplay:
                break;
        }
        return real;
    }

    // ---- the shell of each sidecar ----

    void add_sidecar() {
        const std::size_t who = sidecars_.size();
        sidecars_.push_back(std::make_unique<Participant>(
            Participant::Settings{keys_, "m" + std::to_string(who), "1", "0"}, Saved{}, now_));
        sidecars_.back()->trust({public_key_});
        tick(who, now_ + uniform(0s, 1s, random_));
    }

    void tick(std::size_t who, Instant at) {
        give_input(at, who, {}, [this, who](Swim&) {
            step(who);
            tick(who, now_ + (who == kAttacker ? 200ms : 1s));
        });
    }

    void later(std::size_t who, Duration time, const std::function<void(Participant&)>& input) {
        give_input(now_ + time, who, {}, [=, this](Swim&) {
            input(*sidecars_[who]);
            step(who);
        });
    }

    void step(std::size_t who) {
        Swim& member = *machines_[who].process;
        if (who == kAttacker) {
            member.announce({.serves = 0, .registered = false, .commit = encode(false_offer())},
                            /*spreads=*/true);
            return;
        }
        Participant& sidecar = *sidecars_[who];
        while (const auto effect = sidecar.poll(now_, {}))
            std::visit([&](const auto& one) { this->carry_out(who, one); }, *effect);
        member.announce({sidecar.serving().id.number, who == 0, sidecar.offer()}, sidecar.has_keys());
    }

    void carry_out(std::size_t who, const Participant::SendTxn&) {
        TxnResult reply{{1}, {}};
        if (commits_.size() > 1)
            reply.keys.push_back({keys_.current(), {1}, {1}, 1, encode(commits_.back()), {}});
        if (who == 0) sidecars_[0]->presence().on_response(now_, reply);
    }
    void carry_out(std::size_t who, const Participant::Fetch& fetch) {
        // The delay models the sidecar asking its neighbors, without success, before it asks the control
        // plane.
        if (who == 0)
            later(0, 1s,
                  [=, this](Participant& one) { one.on_text(now_, fetch.id, texts_[fetch.id.sha256]); });
    }
    void carry_out(std::size_t who, const Participant::Check& check) {
        sidecars_[who]->on_checked(check.round, {}, {});
    }
    void carry_out(std::size_t who, const Participant::Save&) {
        later(who, uniform(1ms, 50ms, random_), [](Participant& one) { one.on_saved(""); });
    }
    void carry_out(std::size_t who, const Participant::Serve& serve) {
        const VersionId& id = serve.version.id;
        const bool intact =
            id.number == 0 || id.sha256 == sha256_of(serve.version.text ? *serve.version.text : "");
        if (!intact || id.number >= commits_.size() || commits_[id.number].id != id)
            violate("a sidecar serves what was never committed");
        if (id.number < sidecars_[who]->serving().id.number) violate("a sidecar goes back");
        sidecars_[who]->on_served(now_, serve.version, {});
    }

    void on_effects(std::size_t who, const swim::Effects& effects) override {
        const Swim& caller = *machines_[who].process;
        for (const swim::Peer& peer : effects.version_calls) {
            give_input(arrival(), machine_of(peer.address), {},
                       [=, this, id = caller.self().id, request = caller.version_response()](Swim& callee) {
                           callee.on_version(id, request.version);
                           give_input(arrival(), who, id,
                                      [peer, response = callee.version_response()](Swim& one) {
                                          one.on_version(peer.id, response.version);
                                      });
                       });
        }
        for (const swim::Effects::Offer& offer : effects.offers) {
            if (who != kAttacker) take(who, offer);
        }
    }

    void take(std::size_t who, const swim::Effects::Offer& offer) {
        Participant& sidecar = *sidecars_[who];
        if (const auto sha256 = sidecar.on_offer(offer.address, offer.commit)) {
            const std::size_t from = machine_of(offer.address);
            const auto held = sidecars_[from]->text_of(*sha256);
            std::string text = held ? *held : "";
            if (from == kAttacker) text = random_.below(2) == 0 ? "evil" : texts_[*sha256];
            // A lost TCP segment delays the transfer by up to a second.
            later(who, uniform(5ms, random_.below(4) == 0 ? 1000ms : 100ms, random_),
                  [=](Participant& one) { one.on_offered_text(offer.address, text); });
        }
        if (sidecar.committed() != sidecar.serving()) step(who);
    }

    const Keys keys_{"outrider/", "ledger"};
    const std::string private_key_ = "ed25519-private:" + std::string(64, '1');
    const std::string public_key_ = ed25519::public_key_of(private_key_);
    std::vector<std::unique_ptr<Participant>> sidecars_;
    std::vector<Current> commits_{Current{}};   // by number
    std::map<std::string, std::string> texts_;  // by SHA-256
};

Summary simulate_versions(std::uint64_t seed, bool calm, bool trace) {
    return SignedService(seed, trace).play(calm);
}

}  // namespace
}  // namespace outrider::sim

int main(int argc, char** argv) {
    using namespace outrider;
    if (argc == 3 && std::string_view(argv[1]) == "--figures") {
        const std::size_t count = std::clamp(std::strtoul(argv[2], nullptr, 10), 4ul, swim::kLivingMax);
        return sim::SignedService(1, /*trace=*/false).measure(count) ? 0 : 1;
    }
    return sim::run(argc, argv, {"sim_versions", sim::simulate_versions});
}
