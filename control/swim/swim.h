// One member's knowledge of all others, without a quorum. Pure: the caller carries out take_effects() after each input, and calls
// on_time() at wake_at().
//
// The source is Das, Gupta and Motivala, "SWIM" (DSN 2002). A second witness takes the place of its period of suspicion.
// swim.cc spreads news, inquiries.cc finds deaths, and prober.cc passes verdicts on.
//
// Invariants:
//   * A death is spread only when the asker and a helper have both found it. An asker that no helper answers keeps its finding to itself
//   * A death in a full exchange may stem from the other side of a cut. It starts an inquiry, and is not believed
//   * A member that hears of its own death lives on with a higher incarnation
//   * Silence is counted in this member's own steps, so its own pause accuses nobody
//   * While nothing changes, what a member sends does not grow with the cluster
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
    Id id{};  // nobody: whoever listens
    std::string address{};
};

// The order does not matter, and each of the first three may fail without a word.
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
            kState,        // it is new, or has another state
            kDetails,      // it has another incarnation
            kUnreachable,  // only a helper reaches it
            kNamesake,     // it answers, with our name
            kAccused,      // others took us for dead
        };
        Kind kind = Kind::kState;
        Member member;
    };
    std::vector<Datagram> send;
    std::vector<Probe> probe;           // by TCP; then on_probe()
    std::vector<std::string> exchange;  // swap state() with these addresses
    std::vector<Note> notes;
    Verdicts verdicts;  // from the prober
};

class Swim {
  public:
    struct Gone {
        Member member;
        Instant since{};
    };

    // `known`: the members that it knows from the start.
    Swim(Member self, std::uint64_t seed, Instant now, Ring known = {});

    // The addresses of `join`. They are asked for as long as the process runs, so two clusters that share one become one.
    void set_seeds(std::vector<std::string> addresses);
    void advertise(const std::string& endpoint, bool ready);
    // Tells some members at once. No input may follow.
    void leave();
    // `avoid_for`: nothing allows the endpoint. Returns false when kMarksMax other marks exist.
    bool mark(const std::string& endpoint, std::optional<Duration> avoid_for, Instant now);
    // Passes the verdict on to the members of the own service. Does nothing unless this member is their prober.
    void tell_verdict(std::uint64_t subject, bool healthy);

    void on_message(const Peer& from, const Message& message, Instant now);
    // kRefused: nobody listens, or another process does.
    void on_probe(Id member, std::uint64_t number, Finding finding, Instant now);
    // In a full exchange the called member takes the caller's state first, and then answers with its own.
    Message state() const;
    void on_state(const Message& state, Instant now);
    void on_time(Instant now);
    Instant wake_at() const;
    Effects take_effects();

    const Member& self() const { return self_; }
    const Ring& living() const { return living_; }  // with this member
    const std::map<Id, Gone>& gone() const { return gone_; }
    const Marks& marks() const { return marks_; }
    // Returns the living member of the own service that joined first.
    Id prober() const;

  private:
    using Item = std::variant<Member, Mark>;
    struct News {
        Item item;
        int rounds = 0;  // sent so far
    };
    // Asks one member until it answers or is dead: for this member, for others, or for both.
    struct Inquiry {
        struct Asker {
            std::string address;
            std::uint64_t number = 0;
        };
        Member target;
        std::uint64_t number = 0;
        Instant step_at{};
        int steps = 0;
        std::optional<int> own_since;  // a step; nothing: only helping
        int helps_until = 0;           // a step
        std::map<Id, Asker> askers;
        bool refused = false;
        std::optional<Finding> witness;  // what a helper found
    };

    void send(Peer to, Message message);
    std::vector<Peer> pick(std::size_t count, Id except = {});
    bool alone() const { return living_.size() == 1; }
    std::uint64_t digest() const { return living_.digest() ^ marks_.digest(); }
    void on_ping(const Peer& from, const Message& ping);
    void on_ack(const Peer& from, const Message& ack);
    void take_all(const Message& message);
    void take(Member member, bool spreads);
    void store(const Member& member);
    void renew_self();
    void spread(Item item);
    void send_news();
    void look_for_others();

    void ask_two();
    Inquiry* inquire(const Member& target, bool own);
    void step(Inquiry& inquiry);
    void step_inquiries();
    void on_help(const Peer& from, const Message& help);
    void on_report(const Message& message);
    void report(const Inquiry& inquiry, Finding finding);
    void conclude(Inquiry& inquiry);
    bool is_namesake(const Member& other) const {
        return other.name == self_.name && other.service == self_.service;
    }

    void send_verdicts();
    void on_verdicts(const Message& message);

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
    Instant meet_at_{};    // no exchange with strangers before
    Instant repair_at_{};  // no exchange for digests before
    int discord_ = 0;      // grows while digests differ

    std::map<Id, Inquiry> inquiries_;
    std::uint64_t numbers_ = 0;

    mutable std::optional<Id> prober_;  // nothing: not yet computed
    Verdicts verdicts_;                 // not yet sent
    Instant verdicts_at_{};
    std::uint64_t verdicts_clock_ = 0;  // the highest that was heard
};

}  // namespace outrider::swim
