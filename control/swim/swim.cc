// Maintains the member table, and gossips its changes.
#include "control/swim/swim.h"

#include <algorithm>
#include <cmath>
#include <tuple>
#include <utility>

#include "control/swim/wire.h"

namespace outrider::swim {
namespace {

using namespace std::chrono_literals;

constexpr Duration kRound = 1s;
constexpr Duration kNewsEvery = 200ms;
constexpr std::size_t kFanOut = 3;
constexpr std::size_t kLeaveFanOut = 8;
// Bounds the queue of changes to gossip ("news"). An evicted item still spreads when two members exchange
// their full state. swim.h defines the terms.
constexpr std::size_t kNewsMax = 256;
constexpr Duration kDeadKept = 24h;
constexpr Duration kLeftKept = 5min;

// A full exchange starts when mismatch_score_ reaches this value. An Ack whose digest of the member table
// differs from this member's adds 2, and a matching one subtracts 1. At two Acks per second, gossip has about
// three seconds to resolve a difference first.
constexpr int kMismatchScoreMax = 14;

// UDP counts as blocked when tcp_only_score_ reaches this value. A probe that succeeds only by TCP adds 2,
// and an Ack by UDP subtracts 1. At two probes per second, blocked UDP is detected after about eight seconds.
constexpr int kTcpOnlyScoreMax = 30;

// A repair is a full exchange that differing digests have triggered. Its size grows with the number of
// members, so the pause between repairs grows too, which keeps their bandwidth constant.
constexpr Duration kRepairDelayPerMember = 10ms;

// Each seed and each dead member gets about this many pings per second, from all members combined.
constexpr std::size_t kPingsPerAddress = 4;

bool overrules(const Member& a, const Member& b) {
    return std::tie(a.incarnation, a.state) > std::tie(b.incarnation, b.state);
}

}  // namespace

Swim::Swim(Member self, std::uint64_t seed, Instant now, Ring known)
    : self_(std::move(self)), random_(seed), now_(now), living_(std::move(known)) {
    if (living_.find(self_.id) == nullptr) living_.put(self_);
    round_at_ = now + uniform(0s, kRound, random_);
}

// ---- local inputs ----

void Swim::set_seeds(std::vector<std::string> addresses) {
    std::erase(addresses, self_.address);
    const bool more = addresses.size() > seeds_.size();
    seeds_ = std::move(addresses);
    if (more && alone()) look_for_others();
}

void Swim::advertise(const std::string& endpoint, bool ready) {
    if (self_.endpoint == endpoint && self_.ready == ready) return;
    self_.endpoint = endpoint;
    self_.ready = ready;
    raise_incarnation();
}

void Swim::leave() {
    self_.state = State::kLeft;
    self_.ready = false;
    for (Peer& peer : pick(kLeaveFanOut))
        send(std::move(peer), {.kind = Message::Kind::kNews, .members = {self_}});
}

bool Swim::mark(const std::string& endpoint, std::optional<Duration> avoid_for, Instant now) {
    now_ = now;
    ++clock_;
    const EndpointMark made = marks_.successor({.endpoint = endpoint,
                                                .by = self_.name,
                                                .avoid = avoid_for.has_value(),
                                                .versions = {{.author = self_.id.high, .count = clock_}},
                                                .until = now + avoid_for.value_or(0s)});
    if (!marks_.take(made, now)) return false;
    spread(made);
    return true;
}

// ---- messages ----

void Swim::send(Peer to, Message message) {
    message.clock = clock_;
    effects_.send.push_back({std::move(to), std::move(message)});
}

// Returns up to `count` distinct random living members, but neither this member nor `except`.
std::vector<Peer> Swim::pick(std::size_t count, Id except) {
    count = std::min(count, living_.size() - (living_.find(except) != nullptr ? 2 : 1));
    std::vector<Peer> out;
    while (out.size() < count) {
        const Member& member = living_.at(random_.below(living_.size()));
        const bool drawn =
            std::any_of(out.begin(), out.end(), [&](const Peer& p) { return p.id == member.id; });
        if (!drawn && member.id != self_.id && member.id != except)
            out.push_back({member.id, member.address});
    }
    return out;
}

void Swim::on_message(const Peer& from, const Message& message, Instant now) {
    now_ = now;
    clock_ = std::max(clock_, message.clock);
    switch (message.kind) {
        case Message::Kind::kPing:
            on_ping(from, message);
            return;
        case Message::Kind::kAck:
            on_ack(from, message);
            return;
        case Message::Kind::kPingReq:
            on_ping_req(from, message);
            return;
        case Message::Kind::kReport:
            on_report(message);
            return;
        case Message::Kind::kNews:
        case Message::Kind::kState:
            merge_all(message);
            return;
        case Message::Kind::kHealthResults:
            on_health_results(message);
            return;
        case Message::Kind::kVersion:
            if (message.number != 0) send(from, version_response());
            on_version(from.id, message.version);
            return;
    }
}

void Swim::on_ping(const Peer& from, const Message& ping) {
    Message ack{.kind = Message::Kind::kAck, .number = ping.number, .digest = digest()};
    if (ping.number == 0) {
        // The sender is looking for unknown members; see look_for_others().
        ack.members = {self_};
    } else if (const auto accused = gone_.find(from.id); accused != gone_.end()) {
        // This member considers the sender dead. Tell the sender, so that it can refute that.
        ack.members = {accused->second.member};
    }
    send(from, std::move(ack));
}

void Swim::on_ack(const Peer& from, const Message& ack) {
    // The number 0 marks the response to a ping of look_for_others().
    if (ack.number == 0) {
        if (living_.find(from.id) != nullptr || ack.members.empty() || now_ < meet_at_) return;
        meet_at_ = now_ + kRound / 2;
        effects_.exchange.push_back(ack.members.front().address);
        return;
    }

    merge_all(ack);
    on_result(from.id, ack.number, ProbeResult::kAcked);
    note_ack(from.id, ack.digest);
}

// Updates the scores for blocked UDP and differing digests, and starts a repair if one is due. An ack over
// TCP has no digest and counts as a mismatch, because gossip needs UDP.
void Swim::note_ack(Id member, std::optional<std::uint64_t> peer_digest) {
    tcp_only_score_ = std::clamp(tcp_only_score_ + (peer_digest ? -1 : 2), 0, kTcpOnlyScoreMax);
    udp_blocked_ = udp_blocked_ ? tcp_only_score_ > 0 : tcp_only_score_ == kTcpOnlyScoreMax;

    mismatch_score_ = std::clamp(mismatch_score_ + (peer_digest == digest() ? -1 : 2), 0, kMismatchScoreMax);
    const Member* const other = living_.find(member);
    if (mismatch_score_ < kMismatchScoreMax || now_ < repair_at_ || other == nullptr) return;
    mismatch_score_ = 0;
    repair_at_ = now_ + kRepairDelayPerMember * static_cast<int>(living_.size());
    effects_.exchange.push_back(other->address);
}

// ---- the table ----

Message Swim::state() const {
    Message out{.kind = Message::Kind::kState, .clock = clock_, .marks = marks_.all()};
    living_.for_each([&](const Member& member) { out.members.push_back(member); });
    for (const auto& [id, entry] : gone_)
        out.members.push_back(entry.member);
    return out;
}

void Swim::on_state(const Message& state, Instant now) {
    if (state.kind == Message::Kind::kState) on_message({}, state, now);
}

void Swim::merge_all(const Message& message) {
    // A joining member does not gossip what it learns, because the others already know it.
    const bool spreads = !alone();
    for (const Member& member : message.members) {
        if (message.kind == Message::Kind::kState && member.state != State::kAlive && member.id != self_.id) {
            // In a full exchange, ignore the record of a departed member unless this member still lists it as
            // alive. Otherwise members would keep reminding each other of departed members, and never forget
            // them.
            const Member* const known = living_.find(member.id);
            if (known == nullptr || !overrules(member, *known)) continue;
            if (member.state == State::kDead) {
                send({member.id, member.address}, {.kind = Message::Kind::kNews, .members = {member}});
                inquire(*known, /*own=*/true);
                continue;
            }
        }
        merge_member(member, spreads);
    }

    for (const EndpointMark& entry : message.marks) {
        if (marks_.take(entry, now_) && spreads) spread(entry);
    }

    // Record when this member first met another member. The member of a service that joined first becomes its
    // prober (prober.cc).
    if (self_.joined != 0 || alone()) return;
    self_.joined = ++clock_;
    raise_incarnation();
}

// Stores the record `member` if it overrules the known record, and gossips it if `spreads` is true. If the
// record says that this member itself is dead, this member refutes it.
void Swim::merge_member(Member member, bool spreads) {
    if (member.id == self_.id) {
        if (member.state == State::kAlive) return;
        // This member has already refuted that report, but the sender has missed the refutation.
        // Gossip it again.
        if (!overrules(member, self_)) {
            spread(self_);
            return;
        }
        self_.incarnation = member.incarnation;
        effects_.notes.push_back({Effects::Note::Kind::kDeclaredDead, self_});
        raise_incarnation();
        return;
    }

    // A member with this process's address must be an earlier process that has exited. Only this process can
    // be sure of that, so it announces that the earlier process has left.
    if (member.address == self_.address && member.state == State::kAlive) {
        member.state = State::kLeft;
        member.ready = false;
        spreads = true;
    }

    const Member* known = living_.find(member.id);
    if (known == nullptr && member.state == State::kAlive && living_.size() == kLivingMax) return;
    if (const auto entry = gone_.find(member.id); entry != gone_.end()) known = &entry->second.member;
    if (known != nullptr && !overrules(member, *known)) return;

    const bool same_state = known != nullptr && known->state == member.state;
    effects_.notes.push_back(
        {same_state ? Effects::Note::Kind::kDetails : Effects::Note::Kind::kState, member});
    store(member);
    // Probe a member that has this member's name. It is usually this sidecar's previous process, which the
    // probe then finds dead.
    if (member.state == State::kAlive && has_same_name(member)) inquire(member, /*own=*/true);
    if (spreads) spread(std::move(member));
}

void Swim::store(const Member& member) {
    prober_.reset();
    inquiries_.erase(member.id);
    gone_.erase(member.id);
    if (member.state == State::kAlive) {
        living_.put(member);
        return;
    }

    living_.erase(member.id);
    if (gone_.size() == kGoneMax)
        gone_.erase(std::min_element(gone_.begin(), gone_.end(), [](const auto& a, const auto& b) {
            return a.second.since < b.second.since;
        }));
    gone_[member.id] = {member, now_};
}

void Swim::raise_incarnation() {
    ++self_.incarnation;
    store(self_);
    effects_.notes.push_back({Effects::Note::Kind::kDetails, self_});
    spread(self_);
}

// ---- news ----

void Swim::spread(Item item) {
    if (const Member* const member = std::get_if<Member>(&item)) {
        std::erase_if(news_, [&](const News& news) {
            const Member* const older = std::get_if<Member>(&news.item);
            return older != nullptr && older->id == member->id;
        });
    }
    if (news_.size() == kNewsMax) news_.pop_back();
    news_.insert(news_.begin(), {std::move(item)});
}

void Swim::send_news() {
    news_at_ = now_ + kNewsEvery;
    Message message{.kind = Message::Kind::kNews};
    std::size_t bytes = kEnvelopeBytesMax;
    for (News& news : news_) {
        bytes += std::visit([](const auto& item) { return bytes_max(item); }, news.item);
        if (bytes > kDatagramBytesMax) break;
        ++news.rounds;
        if (const Member* const member = std::get_if<Member>(&news.item)) {
            message.members.push_back(*member);
        } else {
            message.marks.push_back(std::get<EndpointMark>(news.item));
        }
    }

    for (Peer& peer : pick(kFanOut))
        send(std::move(peer), message);

    // As in SWIM, the number of retransmissions grows with the logarithm of the cluster's size.
    const double rounds = 4 * std::log10(static_cast<double>(living_.size()));
    std::erase_if(news_, [&](const News& news) { return news.rounds >= rounds; });
    std::stable_sort(news_.begin(), news_.end(),
                     [](const News& a, const News& b) { return a.rounds < b.rounds; });
}

// Pings the addresses of seeds and of departed members. An Ack from an unknown member starts a full exchange.
void Swim::look_for_others() {
    const auto is_due = [&](std::size_t addresses) {
        return random_.below(living_.size()) < kPingsPerAddress * addresses;
    };
    if (is_due(seeds_.size())) {
        const std::size_t first = random_.below(seeds_.size());
        for (std::size_t i = 0; i < std::min(seeds_.size(), alone() ? kFanOut : 1); ++i)
            send({.address = seeds_[(first + i) % seeds_.size()]}, {.kind = Message::Kind::kPing});
    }

    if (!is_due(gone_.size())) return;
    const auto entry = std::next(gone_.begin(), static_cast<std::ptrdiff_t>(random_.below(gone_.size())));
    const std::string& address = entry->second.member.address;
    if (address != self_.address) send({.address = address}, {.kind = Message::Kind::kPing});
}

// ---- time ----

void Swim::on_time(Instant now) {
    now_ = now;
    step_inquiries();
    if (now >= round_at_) {
        round_at_ = now + kRound;
        marks_.forget_old(now);
        std::erase_if(gone_, [&](const auto& entry) {
            return now - entry.second.since >=
                   (entry.second.member.state == State::kDead ? kDeadKept : kLeftKept);
        });
        start_round();
        look_for_others();
    }

    if (!news_.empty() && now >= news_at_) send_news();
    if (!health_results_.empty() && now >= health_results_at_) send_health_results();
    if (now >= versions_at_) exchange_versions();
}

Instant Swim::wake_at() const {
    Instant at = std::min(round_at_, versions_at_);
    if (!news_.empty()) at = std::min(at, news_at_);
    if (!health_results_.empty()) at = std::min(at, health_results_at_);
    for (const auto& [id, inquiry] : inquiries_)
        at = std::min(at, inquiry.step_at);
    return std::max(at, now_);
}

Effects Swim::take_effects() {
    return std::exchange(effects_, {});
}

}  // namespace outrider::swim
