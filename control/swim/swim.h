// Keeps one member's view of all others, without a quorum. Pure: the caller carries out take_effects() after
// each input, and calls on_time() at wake_at().
//
// The source is Das, Gupta and Motivala, "SWIM" (DSN 2002). A second witness replaces SWIM's suspicion
// period. swim.cc spreads news, inquiries.cc detects failures, and prober.cc distributes health results.
// versions.cc exchanges the versions of rollouts.
//
// Invariants:
//   * A death is spread only when the requester and a helper have both found it. A requester that hears from
//     no helper keeps the result to itself.
//   * A death in a full exchange may stem from the other side of a partition. It only starts an inquiry.
//   * A member that hears of its own death refutes it with a higher incarnation.
//   * Timeouts are counted in this member's own steps, so its own pause never marks others dead.
//   * While nothing changes, a member's traffic does not grow with the cluster, but for the watched
//     members of versions.cc.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "base/random.h"
#include "control/swim/marks.h"
#include "control/swim/message.h"
#include "control/swim/ring.h"

namespace outrider::swim {

struct Peer {
    Id id{};  // zero: any receiver
    std::string address{};
};

// The order does not matter. Sends, probes and exchanges may fail silently.
struct Effects {
    struct Datagram {
        Peer to;
        Message message;  // at most kDatagramBytesMax
    };
    struct Probe {
        Peer to;
        std::uint64_t number = 0;
    };
    struct Note {
        enum class Kind : std::uint8_t {
            kState,         // new member, or new state
            kDetails,       // new incarnation
            kUnreachable,   // only a helper reaches it
            kNameConflict,  // alive, with our name
            kDeclaredDead,  // others declared us dead
        };
        Kind kind = Kind::kState;
        Member member;
    };
    struct Offer {
        std::string address;  // has the text
        std::string commit;
    };
    std::vector<Datagram> send;
    std::vector<Probe> probe;           // by TCP; then on_probe()
    std::vector<std::string> exchange;  // swap state() with these addresses
    std::vector<Peer> version_calls;    // by TCP; then on_version()
    std::vector<Offer> offers;
    std::vector<Note> notes;
    HealthResults health_results;  // from the prober
};

class Swim {
  public:
    struct Gone {
        Member member;
        Instant since{};
    };

    // `known` holds the members that are known from the start.
    Swim(Member self, std::uint64_t seed, Instant now, Ring known = {});

    // Sets the addresses of `join`. They are pinged for the life of the process, so two clusters that share a
    // seed merge.
    void set_seeds(std::vector<std::string> addresses);
    void advertise(const std::string& endpoint, bool ready);
    // Notifies some members at once. No input may follow.
    void leave();
    // An empty `avoid_for` allows the endpoint again. Returns false when kMarksMax other marks exist.
    bool mark(const std::string& endpoint, std::optional<Duration> avoid_for, Instant now);
    // Sends a health result to the members of this service. Does nothing unless this member is their prober.
    void publish_health(std::uint64_t subject, bool healthy);
    // Sets what this member tells its service. With `spreads` it exchanges commits with random members.
    void announce(VersionStatus status, bool spreads);

    void on_message(const Peer& from, const Message& message, Instant now);
    // kRefused means that the connection was refused, or that another process accepted it.
    void on_probe(Id member, std::uint64_t number, ProbeResult finding, Instant now);
    // In a full exchange the callee merges the caller's state first, and then responds with its own.
    Message state() const;
    void on_state(const Message& state, Instant now);
    void on_version(Id from, const VersionStatus& status);
    void on_time(Instant now);
    Instant wake_at() const;
    Effects take_effects();

    const Member& self() const { return self_; }
    const Ring& living() const { return living_; }  // includes this member
    const std::map<Id, Gone>& gone() const { return gone_; }
    const Marks& marks() const { return marks_; }
    // True while more than a third of the probes succeed only by TCP. News then spreads by full exchanges,
    // which take seconds.
    bool udp_blocked() const { return udp_blocked_ && !alone(); }
    // True until the first contact with another member, if `join` names one.
    bool isolated() const { return self_.joined == 0 && !seeds_.empty(); }
    // Returns the living member of the own service that joined first.
    Id prober() const;
    Message version_response() const { return {.kind = Message::Kind::kVersion, .version = version_}; }
    // Maps each watched member that is silent or not registered to the version that it named last.
    std::map<std::string, std::uint64_t> unregistered() const;

  private:
    using Item = std::variant<Member, Mark>;
    struct News {
        Item item;
        int rounds = 0;  // sent so far
    };
    // Pings one member until it responds or is found dead: for this member, for others, or for both.
    struct Inquiry {
        struct Requester {
            std::string address;
            std::uint64_t number = 0;
        };
        Member target;
        std::uint64_t number = 0;
        Instant step_at{};
        int steps = 0;
        std::optional<int> own_since;  // a step; nothing: only helping
        int helps_until = 0;           // a step
        std::map<Id, Requester> requesters;
        bool refused = false;
        std::optional<ProbeResult> witness;  // what a helper found
    };
    struct Watched {
        std::uint64_t serves = 0;
        std::optional<bool> registered;  // nothing: not known yet
        int misses = 0;                  // requests since its last message
        std::uint64_t due = 0;           // a tick
    };

    void send(Peer to, Message message);
    std::vector<Peer> pick(std::size_t count, Id except = {});
    bool alone() const { return living_.size() == 1; }
    std::uint64_t digest() const { return living_.digest() ^ marks_.digest(); }
    void on_ping(const Peer& from, const Message& ping);
    void on_ack(const Peer& from, const Message& ack);
    void note_ack(Id member, std::optional<std::uint64_t> its_digest);
    void take_all(const Message& message);
    void take(Member member, bool spreads);
    void store(const Member& member);
    void renew_self();
    void spread(Item item);
    void send_news();
    void look_for_others();

    void start_round();
    Inquiry* inquire(const Member& target, bool own);
    void step(Inquiry& inquiry);
    void step_inquiries();
    void on_result(Id member, std::uint64_t number, ProbeResult finding);
    void on_ping_req(const Peer& from, const Message& help);
    void on_report(const Message& message);
    void report(const Inquiry& inquiry, ProbeResult finding);
    void conclude(Inquiry& inquiry);
    bool has_same_name(const Member& other) const {
        return other.name == self_.name && other.service == self_.service;
    }

    void send_health_results();
    void on_health_results(const Message& message);

    void exchange_versions();
    void watch_successors();
    void request_version(const Member& member, bool by_tcp);

    Member self_;
    Random random_;
    Instant now_;
    Ring living_;
    std::map<Id, Gone> gone_;
    Marks marks_;
    std::vector<std::string> seeds_;
    std::uint64_t clock_ = 0;  // Lamport's
    Effects effects_;

    std::vector<News> news_;  // the least sent first
    Instant news_at_{};
    Instant round_at_{};
    Instant meet_at_{};       // earliest exchange with unknown members
    Instant repair_at_{};     // earliest exchange for digest mismatch
    int mismatch_score_ = 0;  // grows while digests differ
    int tcp_only_score_ = 0;  // grows while UDP is lost
    bool udp_blocked_ = false;

    std::map<Id, Inquiry> inquiries_;
    std::uint64_t numbers_ = 0;

    mutable std::optional<Id> prober_;  // nothing: not yet computed
    HealthResults health_results_;      // not yet sent
    Instant health_results_at_{};
    std::uint64_t health_results_clock_ = 0;  // highest received

    VersionStatus version_;
    bool spreads_commits_ = false;
    Instant versions_at_ = Instant::max();
    std::uint64_t version_ticks_ = 0;
    int eager_ticks_ = 0;
    // Holds the ring indexes of the service's other members, for the ring with this digest.
    std::vector<std::uint32_t> successors_;
    std::uint64_t successors_digest_ = 0;
    std::map<Id, Watched> watched_;
};

}  // namespace outrider::swim
