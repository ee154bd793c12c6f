#include "proxy/gossip/gossip.h"

#include <algorithm>

#include "base/log.h"
#include "base/secret.h"
#include "base/sha256.h"
#include "config/text/syntax.h"
#include "control/swim/wire.h"

namespace outrider::proxy {

namespace {
using namespace std::chrono_literals;

constexpr Duration kHookInterval = 200ms;
constexpr Duration kJoinTimeout = 2s;
constexpr Duration kSeedInterval = 30s;
constexpr Duration kSeedIntervalAlone = 1s;
constexpr Duration kHandshakeTimeout = 2s;
constexpr std::size_t kWarningsPerMinuteMax = 32;
constexpr Duration kNeighbourTimeout = 300ms;
constexpr Duration kNeighbourDelay = 80ms;
constexpr Duration kTextFetchTimeout = 700ms;
constexpr Duration kVersionCallTimeout = 2s;
// Limits how many members read the text of a new config version from the control plane. All members need that
// text at the same time, and at first none of them has it. Each member asks another member for the text. If
// it does not get the text, it turns to the control plane with a probability of kFirstReaders / (number of
// other members), and otherwise asks a member again. So about kFirstReaders members read from the control
// plane in each round.
constexpr std::size_t kFirstReaders = 32;
constexpr const char* kNoMemberResponds =
    "no member of gossip.join has responded, will keep trying; check the addresses and gossip.keys, and that "
    "UDP and TCP are not blocked";
// The first byte of a TCP request gives its type.
constexpr char kStateRequest = 's';
constexpr char kTextRequest = 't';
constexpr char kVersionRequest = 'v';
static_assert(swim::kDatagramBytesMax <= mesh::Envelopes::kBodyMax);

Result<uv::SocketAddress> member_address(const std::string& text) {
    const Result<config::HostPort> address = config::parse_host_port(text);
    if (!address) return address.error();
    return uv::SocketAddress::parse(address->host, address->port);
}

}  // namespace

const char* name_of(swim::State state) {
    if (state == swim::State::kAlive) return "alive";
    return state == swim::State::kDead ? "dead" : "left";
}

Gossip::Gossip(uv::Loop& loop, const config::Settings& settings, Discovery& discovery, HealthChecker& health,
               Hooks hooks)
    : loop_(loop),
      node_(settings.node),
      settings_(*settings.gossip),
      discovery_(discovery),
      health_(health),
      hooks_(std::move(hooks)),
      port_(loop, bare_secrets(settings_.keys),
            {.on_packet = [this](const uv::SocketAddress& from,
                                 const mesh::Envelopes::Packet& packet) { on_packet(from, packet); },
             .respond = [this](std::string_view request) { return handle_request(request); }}),
      resolver_(loop.raw()),
      random_(uv::random_seed()),
      seeds_(settings_.join.size()) {}

Gossip::~Gossip() {
    if (!swim_) return;
    swim_->leave();
    for (const swim::Effects::Datagram& datagram : swim_->take_effects().send)
        send(datagram);
}

void Gossip::set_keys(const std::vector<std::string>& keys) {
    port_.set_keys(bare_secrets(keys));
}

Result<void> Gossip::open() {
    std::string host = settings_.listen.host;
    const bool everywhere = config::is_wildcard(host);
    if (everywhere && node_.address.find(':') != std::string::npos) host = "::";
    const auto address = uv::SocketAddress::to_listen(host, settings_.listen.port);
    if (!address) return address.error().with_context("gossip");
    const Result<std::uint16_t> port = port_.open(*address);
    if (!port) return port.error().with_context("gossip");

    const config::HostPort own{everywhere ? node_.address : address->ip(), *port};
    swim_.emplace(swim::Member{.id = swim::id_of(port_.id()),
                               .name = node_.name,
                               .service = node_.service,
                               .address = config::to_string(own)},
                  random_.next(), loop_.now());
    log_info("gossip on {}", swim_->self().address);

    const auto is_other = [&](const config::HostPort& seed) { return seed != own; };
    if (std::any_of(settings_.join.begin(), settings_.join.end(), is_other))
        joining_until_ = uv::read_clock() + kJoinTimeout;
    for (std::size_t i = 0; i < settings_.join.size(); ++i)
        unresolved_.insert(i);

    discovery_.follow(config::DiscoverKind::kGossip, [this](const std::set<std::string>& services) {
        wanted_ = services;
        for (const std::string& service : services)
            changed_.try_emplace(service);
        publish();
    });
    HealthChecker::Sharing sharing;
    sharing.subject = std::bind_front(&Gossip::subject, this);
    sharing.publish = [this](std::uint64_t checked, bool healthy) {
        swim_->publish_health(checked, healthy);
        if (swim_->wake_at() < deadline()) refresh();
    };
    health_.share(std::move(sharing));
    refresh();
    return {};
}

void Gossip::on_timeout(Instant now) {
    if (now >= resolve_at_ && resolving_ == 0) resolve_seeds();
    if (joining_until_ && (swim_->self().joined != 0 || now >= *joining_until_)) {
        if (swim_->self().joined == 0) log_warning("gossip: {}", kNoMemberResponds);
        joining_until_.reset();
    }

    const bool was_blocked = logged_udp_blocked_;
    logged_udp_blocked_ = swim_->udp_blocked();
    if (logged_udp_blocked_ && !was_blocked)
        log_warning(
            "gossip: members respond only over TCP, so updates are delayed by seconds; open UDP for {}",
            swim_->self().address);

    publish();
    if (std::vector<std::string> avoided = swim_->marks().avoided(now); avoided != avoided_) {
        avoided_ = std::move(avoided);
        health_.avoid(avoided_);
    }

    swim_->advertise(hooks_.endpoint(), hooks_.ready());
    swim_->on_time(now);
    loop_.schedule(*this, kHookInterval);
    carry_out();
}

// ---- joining ----

void Gossip::resolve_seeds() {
    resolve_at_ = loop_.now() + (swim_->living().size() == 1 ? kSeedIntervalAlone : kSeedInterval);
    for (std::size_t i = 0; i < settings_.join.size(); ++i) {
        const std::string& host = settings_.join[i].host;
        if (const auto literal = uv::SocketAddress::to_listen(host, 0)) {
            set_seeds(i, {literal->ip()});
            unresolved_.erase(i);
            continue;
        }
        ++resolving_;
        resolver_.resolve_addresses(host, [this, i](const uv::Resolution& result) {
            --resolving_;
            // If the lookup fails, keep the previous addresses, because they may still be valid.
            if (const auto* found = std::get_if<uv::ResolvedAddresses>(&result)) set_seeds(i, found->ips);
            const auto* const error = std::get_if<uv::ResolveError>(&result);
            if (error == nullptr || error->failure == uv::ResolveFailure::kNotFound) unresolved_.erase(i);
            refresh();
        });
    }
}

void Gossip::set_seeds(std::size_t entry, const std::vector<std::string>& ips) {
    seeds_[entry].clear();
    for (const std::string& ip : ips)
        seeds_[entry].push_back(config::to_string(config::HostPort{ip, settings_.join[entry].port}));
    std::vector<std::string> all;
    for (const std::vector<std::string>& some : seeds_)
        all.insert(all.end(), some.begin(), some.end());
    swim_->set_seeds(std::move(all));
}

// ---- from the network ----

void Gossip::on_packet(const uv::SocketAddress& from, const mesh::Envelopes::Packet& packet) {
    const std::optional<swim::Message> message = swim::decode(packet.body, loop_.now());
    if (!message) {
        port_.drop("malformed");
        return;
    }
    // A packet that does not name this process as its receiver may be a replay from before the process
    // started. Accept such a packet only if it is a ping.
    if (!packet.named && message->kind != swim::Message::Kind::kPing) {
        port_.drop("other_receiver");
        return;
    }
    swim_->on_message({swim::id_of(packet.sender), from.text()}, *message, loop_.now());
    carry_out();
}

// Returns the response to a TCP request. It is empty for an unknown type, or for a config version that this
// member does not have.
std::string Gossip::handle_request(std::string_view request) {
    if (request.starts_with(kStateRequest)) {
        merge_state(request.substr(1));
        return swim::encode(swim_->state(), loop_.now());
    }
    if (request.starts_with(kVersionRequest)) {
        take_version(request.substr(1));
        return own_version();
    }
    if (!request.starts_with(kTextRequest)) return {};
    const Text text = hooks_.text_of(std::string(request.substr(1)));
    if (text) ++texts_given_;
    return text.value_or("");
}

void Gossip::merge_state(std::string_view bytes) {
    const std::optional<swim::Message> state = swim::decode(bytes, loop_.now());
    if (!state) {
        port_.drop("malformed");
        return;
    }
    swim_->on_state(*state, loop_.now());
    carry_out();
}

// Over TCP, a version message is prefixed with its sender's id.
std::string Gossip::own_version() const {
    return port_.id() + swim::encode(swim_->version_response(), loop_.now());
}

void Gossip::take_version(std::string_view bytes) {
    const std::string_view id = bytes.substr(0, mesh::kIdSize);
    const std::optional<swim::Message> message = swim::decode(bytes.substr(id.size()), loop_.now());
    if (!message) {
        port_.drop("malformed");
        return;
    }
    swim_->on_version(swim::id_of(id), message->version);
    carry_out();
}

// ---- effects ----

void Gossip::carry_out() {
    const swim::Effects effects = swim_->take_effects();
    for (const swim::Effects::Datagram& datagram : effects.send)
        send(datagram);
    for (const swim::Effects::Probe& one : effects.probe)
        probe(one);
    for (const std::string& address : effects.exchange) {
        const auto to = member_address(address);
        if (!to) continue;
        port_.call(*to, kStateRequest + swim::encode(swim_->state(), loop_.now()), mesh::Port::kCallTimeout,
                   [this](const mesh::Port::Outcome& outcome) {
                       if (outcome.response) merge_state(*outcome.response);
                   });
    }
    for (const swim::Peer& peer : effects.version_calls) {
        const auto to = member_address(peer.address);
        if (!to) continue;
        port_.call(*to, kVersionRequest + own_version(), kVersionCallTimeout, [this](const auto& outcome) {
            if (outcome.response) take_version(*outcome.response);
        });
    }

    for (const swim::Effects::Offer& offer : effects.offers)
        hooks_.on_offer(offer);
    for (const swim::Effects::Note& note : effects.notes)
        on_note(note);
    if (!effects.health_results.empty()) health_.on_prober_results(effects.health_results);
    // Notes report events such as a member's change of state. If there are any, make the timer fire right
    // away. on_timeout() then publishes all changes of this loop iteration together.
    const Instant wake = effects.notes.empty() ? swim_->wake_at() : loop_.now();
    if (wake < deadline()) loop_.schedule(*this, std::max(Duration(0), wake - loop_.now()));
}

void Gossip::send(const swim::Effects::Datagram& datagram) {
    const auto to = member_address(datagram.to.address);
    if (!to) {
        port_.drop("not_sent");
        return;
    }
    port_.send(*to, swim::to_bytes(datagram.to.id), swim::encode(datagram.message, loop_.now()));
}

void Gossip::probe(const swim::Effects::Probe& probe) {
    const auto to = member_address(probe.to.address);
    if (!to) return;
    port_.call(*to, std::nullopt, kHandshakeTimeout,
               [this, id = probe.to.id, number = probe.number](const mesh::Port::Outcome& outcome) {
                   if (!outcome.refused && !outcome.process) return;
                   const bool responded = outcome.process == swim::to_bytes(id);
                   swim_->on_probe(id, number,
                                   responded ? swim::ProbeResult::kAcked : swim::ProbeResult::kRefused,
                                   loop_.now());
                   carry_out();
               });
}

void Gossip::on_note(const swim::Effects::Note& note) {
    const auto warn = [this](const std::string& text) {
        std::erase_if(warned_, [this](const auto& one) { return loop_.now() - one.second >= 1min; });
        if (warned_.size() < kWarningsPerMinuteMax && warned_.emplace(text, loop_.now()).second)
            log_warning("gossip: {}", text);
    };
    const swim::Member& member = note.member;
    const swim::Member& self = swim_->self();
    switch (note.kind) {
        case swim::Effects::Note::Kind::kUnreachable:
            warn(self.name + " at " + self.address + " cannot reach " + member.name + " at " +
                 member.address + ", but another member can");
            return;
        case swim::Effects::Note::Kind::kNameConflict:
            warn("two sidecars have the name " + self.name + ", at " + self.address + " and at " +
                 member.address + "; give each its own [node] name");
            return;
        case swim::Effects::Note::Kind::kDeclaredDead:
            warn(
                "another member declared this sidecar dead; it was unreachable, was stalled, or shares its "
                "address");
            return;
        case swim::Effects::Note::Kind::kState:
            // A joining member would otherwise log a line for each existing member.
            if (!joining_until_)
                log_info("gossip: member {} at {}: {}", member.name, member.address, name_of(member.state));
            break;
        case swim::Effects::Note::Kind::kDetails:
            break;
    }
    note_endpoint(member);
}

// Queues a member's change for publish().
//
// A dead member's endpoint normally just disappears from the published list, and a cluster may keep using
// such an endpoint (discovery/roster.h). An endpoint that is listed as not ready is always removed. So list
// the endpoint as not ready in the two cases where it must get no requests: the member was not ready, or a
// living member, possibly of another service, has taken its address.
void Gossip::note_endpoint(const swim::Member& member) {
    if (member.state == swim::State::kAlive) {
        for (const std::string& service : wanted_)
            changed_[service][member.endpoint] = false;
    } else if (wanted_.contains(member.service)) {
        Instances& withdrawn = changed_[member.service];
        bool taken = false;
        swim_->living().for_each(
            [&](const swim::Member& other) { taken |= other.endpoint == member.endpoint; });
        if (taken || !member.ready) withdrawn[member.endpoint] = false;
    }
}

// A name in gossip.join that does not exist in DNS counts as resolved: it means that there are no members to
// join yet. The first pod behind a headless Service is therefore not isolated.
bool Gossip::isolated() const {
    return swim_->isolated() || (swim_->self().joined == 0 && !unresolved_.empty());
}

// Gives Discovery the replicas of each service that has changed.
void Gossip::publish() {
    if (joining_until_ || changed_.empty()) return;
    if (isolated()) {
        for (const std::string& service : wanted_)
            discovery_.set_failure(config::DiscoverKind::kGossip, service, kNoMemberResponds);
        return;
    }
    auto services = std::exchange(changed_, {});
    swim_->living().for_each([&](const swim::Member& member) {
        if (const auto service = services.find(member.service); service != services.end())
            service->second[member.endpoint] |= member.ready;
    });
    for (const auto& [service, instances] : services)
        discovery_.set_instances(config::DiscoverKind::kGossip, service, instances);
}

// ---- shared marks, health checks and config texts ----

bool Gossip::mark(const std::string& endpoint, std::optional<Duration> avoid_for) {
    if (!swim_->mark(endpoint, avoid_for, loop_.now())) return false;
    on_timeout(loop_.now());
    return true;
}

std::uint64_t Gossip::subject(const std::string& check, const EndpointAddress& endpoint) const {
    // Members share health results under this hash. 127.0.0.1:8080 is a different process on each machine, so
    // the hash of a local endpoint also includes this node's address.
    const bool local = endpoint.address.is_unix() || config::is_loopback(endpoint.address.ip());
    Sha256 hash;
    hash.add(check + " " + endpoint.id + " " +
             (local && !config::is_loopback(node_.address) ? node_.address : ""));
    const Sha256::Digest digest = hash.finish();
    return mesh::read_number({reinterpret_cast<const char*>(digest.data()), sizeof(std::uint64_t)});
}

void Gossip::fetch_text(const std::string& sha256, std::function<void(Text)> done) {
    fetch_text_until(loop_.now() + kTextFetchTimeout, sha256, std::move(done));
}

void Gossip::fetch_text_from(const std::string& address, const std::string& sha256,
                             const std::function<void(Text)>& done) {
    const auto to = member_address(address);
    if (!to) {
        done(std::nullopt);
        return;
    }
    port_.call(*to, kTextRequest + sha256, kVersionCallTimeout,
               [done](const auto& outcome) { done(outcome.response); });
}

void Gossip::fetch_text_until(Instant until, const std::string& sha256, std::function<void(Text)> done) {
    const auto again = [=, this] {
        loop_.after(kNeighbourDelay, retries_.wrap([=, this] { fetch_text_until(until, sha256, done); }));
    };
    // A starting sidecar usually learns of the config version a moment before it has joined gossip. Wait for
    // the join, so that there are members to ask.
    if (joining_until_ && swim_->self().joined == 0 && loop_.now() + kNeighbourTimeout < until) {
        again();
        return;
    }
    // Reservoir sampling picks one of the service's other members.
    std::size_t others = 0;
    std::string chosen;
    swim_->living().for_each([&](const swim::Member& member) {
        if (member.service != node_.service || member.id == swim_->self().id) return;
        ++others;
        if (random_.below(others) == 0) chosen = member.address;
    });

    const auto to = member_address(chosen);
    if (!to || loop_.now() >= until) {
        done(std::nullopt);
        return;
    }
    port_.call(*to, kTextRequest + sha256, kNeighbourTimeout, [=, this](const mesh::Port::Outcome& outcome) {
        if (outcome.response && !outcome.response->empty()) {
            done(outcome.response);
            return;
        }
        if (random_.below(others) < kFirstReaders) {
            done(std::nullopt);
            return;
        }
        again();
    });
}

// ---- admin pages and metrics ----

std::vector<const swim::Member*> Gossip::members() const {
    std::map<std::string_view, const swim::Swim::Gone*> last;
    for (const auto& [id, gone] : swim_->gone()) {
        const swim::Swim::Gone*& known = last[gone.member.address];
        if (known == nullptr || known->since < gone.since) known = &gone;
    }
    std::vector<const swim::Member*> out;
    swim_->living().for_each([&](const swim::Member& member) {
        out.push_back(&member);
        last.erase(member.address);
    });
    for (const auto& [address, gone] : last)
        out.push_back(&gone->member);
    return out;
}

void Gossip::collect(Samples& samples) const {
    const std::vector<const swim::Member*> all = members();
    for (const swim::State state : {swim::State::kAlive, swim::State::kDead, swim::State::kLeft}) {
        const auto count =
            std::count_if(all.begin(), all.end(), [&](const auto* m) { return m->state == state; });
        samples.gauge("gossip_members", "Gossip members known to this sidecar, including itself.",
                      static_cast<double>(count), {{"state", name_of(state)}});
    }
    for (const auto& [reason, count] : port_.dropped())
        samples.counter("gossip_dropped_total", "Gossip datagrams and connections that were dropped.",
                        static_cast<double>(count), {{"reason", std::string(reason)}});
    samples.counter("gossip_config_versions_sent_total",
                    "Config versions that this sidecar sent to other members.",
                    static_cast<double>(texts_given_));
}

}  // namespace outrider::proxy
