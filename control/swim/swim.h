// Implements gossip: each sidecar learns which other sidecars are alive, without a control plane. Pure: the
// caller carries out take_effects() after each input, and calls on_time() at wake_at().
//
// The source is Das, Gupta and Motivala, "SWIM" (DSN 2002). Instead of SWIM's suspicion period, a second
// member must confirm each death. The code uses these terms:
//   * News is a changed member record or mark, which is sent to random members by UDP (swim.cc).
//   * In a full exchange, two members swap all their records and marks by TCP (swim.cc).
//   * An inquiry probes one member in steps. Its requester asks other members, the helpers, to probe that
//     member too (inquiries.cc).
//   * The prober of a service runs the health checks for all members of that service (prober.cc).
//   * A watched member is regularly asked which rolled-out version it serves (versions.cc).
//
// Invariants:
//   * A member is announced as dead only when both the requester and a helper have found it dead. A requester
//     that hears from no helper keeps the result to itself.
//   * A death reported in a full exchange may come from the other side of a network partition, so it only
//     starts an inquiry.
//   * A member that hears of its own death refutes it with a higher incarnation.
//   * Timeouts are counted in this member's own steps, so its own pause never marks others dead.
//   * While nothing changes, a member's traffic does not grow with the cluster. Only the traffic to its
//     watched members may grow.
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

// Names the sender or the receiver of a message.
struct Peer {
    Id id{};                // zero: any receiver
    std::string address{};  // "ip:port"
};

// Lists what the caller must do, in any order. Sends, probes and exchanges may fail silently.
struct Effects {
    struct Datagram {
        Peer to;
        Message message;  // at most kDatagramBytesMax
    };

    struct Probe {
        Peer to;
        std::uint64_t number = 0;  // pass it to on_probe()
    };

    // Reports an event about a member, for the log and for discovery.
    struct Note {
        enum class Kind : std::uint8_t {
            kState,    // new member, or new state
            kDetails,  // new incarnation
            // A helper reaches the member, but this member does not.
            kUnreachable,
            // Another living member has this member's name and service.
            kNameConflict,
            kDeclaredDead,  // others declared us dead
        };
        Kind kind = Kind::kState;
        Member member;
    };

    // Passes on another member's VersionStatus::commit. The configuration's text can be
    // fetched from `address`.
    struct Offer {
        std::string address;
        std::string commit;
    };

    std::vector<Datagram> send;

    // The caller connects to each of these peers by TCP, and passes the result to on_probe().
    std::vector<Probe> probe;

    // The caller sends state() to each of these addresses by TCP, and passes the response to on_state().
    std::vector<std::string> exchange;

    // The caller asks each of these peers for its VersionStatus by TCP, and passes the
    // response to on_version().
    std::vector<Peer> version_calls;

    std::vector<Offer> offers;
    std::vector<Note> notes;
    HealthResults health_results;  // from the prober
};

class Swim {
  public:
    // Describes a member that has died or left.
    struct Gone {
        Member member;
        Instant since{};
    };

    // `seed` determines all random choices. `known` holds the members that are known from the start.
    Swim(Member self, std::uint64_t seed, Instant now, Ring known = {});

    // Sets the seeds: the "ip:port" addresses from the setting `join`. They are pinged for the life of the
    // process, so two clusters that share a seed merge.
    void set_seeds(std::vector<std::string> addresses);

    // Sets Member::endpoint and Member::ready of this member, and spreads a change.
    void advertise(const std::string& endpoint, bool ready);

    // Tells some members that this one leaves. Only take_effects() may follow.
    void leave();

    // Makes all members avoid `endpoint` for `avoid_for`, or allows the endpoint again with nullopt. Returns
    // false if kMarksMax other marks exist.
    bool mark(const std::string& endpoint, std::optional<Duration> avoid_for, Instant now);

    // Sends a health result to the members of this service. Does nothing unless this member is their prober.
    void publish_health(std::uint64_t subject, bool healthy);

    // Sets the VersionStatus that this member reports. If `spreads` is true, the member also swaps statuses
    // with random members of its service.
    void announce(VersionStatus status, bool spreads);

    // Takes a message that arrived by UDP and has passed decode().
    void on_message(const Peer& from, const Message& message, Instant now);

    // Takes the result of an Effects::Probe. kRefused means that the connection was refused, or that another
    // process accepted the connection.
    void on_probe(Id member, std::uint64_t number, ProbeResult finding, Instant now);

    // Returns all records and marks, for a full exchange. The callee calls on_state() first, and then
    // responds with state().
    Message state() const;

    // Merges the other member's state() in a full exchange. A message of another kind is ignored.
    void on_state(const Message& state, Instant now);

    // Takes another member's VersionStatus. It is ignored unless `from` is a living member of
    // the same service.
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

    // True if this member has seeds, but has not met any other member yet.
    bool isolated() const { return self_.joined == 0 && !seeds_.empty(); }

    // Returns the prober: the living member of this member's service that joined first. That may
    // be this member.
    Id prober() const;

    // Returns the response to another member's request for the VersionStatus.
    Message version_response() const { return {.kind = Message::Kind::kVersion, .version = version_}; }

    // Returns the watched members that are silent or not registered in the control plane. Each name maps to
    // the version that the member last reported.
    std::map<std::string, std::uint64_t> unregistered() const;

  private:
    using Item = std::variant<Member, EndpointMark>;
    struct News {
        Item item;
        // Counts how often send_news() has sent the item.
        int rounds = 0;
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

        // Holds the step at which this member became a requester. It is empty while this member only helps.
        std::optional<int> own_since;

        // A helper gives up at this step.
        int helps_until = 0;

        std::map<Id, Requester> requesters;
        bool refused = false;                // this member's connection was refused
        std::optional<ProbeResult> witness;  // what a helper found
    };

    // Holds what a watched member last reported.
    struct Watched {
        std::uint64_t serves = 0;
        std::optional<bool> registered;  // nothing: not known yet
        int misses = 0;                  // requests since its last message
        std::uint64_t due = 0;           // tick of the next request
    };

    void send(Peer to, Message message);
    std::vector<Peer> pick(std::size_t count, Id except = {});
    bool alone() const { return living_.size() == 1; }
    std::uint64_t digest() const { return living_.digest() ^ marks_.digest(); }
    void on_ping(const Peer& from, const Message& ping);
    void on_ack(const Peer& from, const Message& ack);
    void note_ack(Id member, std::optional<std::uint64_t> peer_digest);
    void merge_all(const Message& message);
    void merge_member(Member member, bool spreads);
    // Puts the record into living_ or gone_, and ends any inquiry about that member.
    void store(const Member& member);
    void raise_incarnation();
    // Queues the item as news. A member's record replaces older news about that member.
    void spread(Item item);
    void send_news();
    void look_for_others();

    void start_round();
    Inquiry* inquire(const Member& target, bool own);
    void step_inquiry(Inquiry& inquiry);
    void step_inquiries();
    // Takes the result of this member's own probe, by UDP or TCP, for the inquiry with this number.
    void on_result(Id member, std::uint64_t number, ProbeResult finding);
    void on_ping_req(const Peer& from, const Message& request);
    void on_report(const Message& message);
    // Sends `finding` to all requesters that this member helps.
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
    std::uint64_t clock_ = 0;  // the Lamport clock
    Effects effects_;

    std::vector<News> news_;  // the least sent first
    Instant news_at_{};
    Instant round_at_{};

    // An ack from an unknown member starts no full exchange before this time.
    Instant meet_at_{};

    // Differing digests start no full exchange before this time.
    Instant repair_at_{};

    int mismatch_score_ = 0;  // grows while digests differ
    int tcp_only_score_ = 0;  // grows while UDP is lost
    bool udp_blocked_ = false;

    std::map<Id, Inquiry> inquiries_;
    std::uint64_t inquiry_number_ = 0;  // of the latest inquiry

    mutable std::optional<Id> prober_;  // nothing: not yet computed
    HealthResults health_results_;      // not yet sent
    Instant health_results_at_{};
    // Holds the highest Message::clock with which health results have arrived.
    std::uint64_t health_results_clock_ = 0;

    VersionStatus version_;
    bool spreads_commits_ = false;
    Instant versions_at_ = Instant::max();
    std::uint64_t version_ticks_ = 0;
    // After a change of version_, statuses are swapped at every tick. This counts the remaining such ticks.
    int eager_ticks_ = 0;

    // Caches the ring indexes of the service's other members, starting after this member. The cache is valid
    // for the ring with this digest.
    std::vector<std::uint32_t> successors_;
    std::uint64_t successors_digest_ = 0;

    std::map<Id, Watched> watched_;
};

}  // namespace outrider::swim
