// A candidacy in a group that has a quorum: the leader is whoever wrote the key `leader`, under a lease of its own. Pure.
//
// The caller sends Requests to the quorum after each input, and gives back each answer with the request's round. It calls on_told() when
// the keys have changed, and on_time() at wake_at().
//
// A round renews the lease, if there is one, and then reads the keys. So a process leads only if the key is attached to the lease that
// it has just renewed. This also settles a kTake without an answer, which may take effect later. Without a leader the round goes on:
// it writes both keys in one transaction, if `leader` is absent and `token` is as it was read.
//
// A lease that was given back or ran out is never used again, whatever the answer was.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "control/leadership/candidacy.h"

namespace outrider::leadership {

using LeaseId = std::int64_t;  // 0: none

// What the keys of a group hold.
struct Keys {
    std::optional<Leader> leader;
    LeaseId lease = 0;  // to which `leader` is attached
    Token token = 0;    // the highest one so far
    std::int64_t token_revision = 0;
};

struct Request {
    enum class Kind : std::uint8_t {
        kRead,    // answer: on_keys()
        kGrant,   // a lease of this id; on_leased()
        kRenew,   // on_leased()
        kTake,    // writes both keys; on_taken()
        kRevoke,  // no answer is wanted
    };
    Kind kind{};
    std::uint64_t round = 0;
    LeaseId lease = 0;
    Leader leader{};                  // kTake: what to write
    std::int64_t token_revision = 0;  // kTake: as it was read; 0: absent
};

class KeyElection final : public Candidacy {
  public:
    struct Settings {
        std::string self;  // the node's name
        std::string host;  // where other members reach its guarded listener
        std::uint16_t port = 0;
        Duration lease{};
        Duration patience{};  // as in set_patience()
        Duration poll{};      // it reads the keys so often, in case the watch is silent
    };
    KeyElection(Settings settings, std::uint64_t seed, Instant now);

    void on_time(Instant now, WallTime wall) override;
    Instant wake_at() const override;
    std::vector<Request> take_requests();

    // Sets how long the lead must be free before this process takes it. That gives the preferred member a head start.
    void set_patience(Duration patience, Instant now);
    // What a watch says of `leader`. It may come late, so this process takes the lead only in a round.
    void on_told(const std::optional<Leader>& leader, LeaseId lease, Instant now);
    void on_keys(std::uint64_t round, const Keys& keys, Instant now, WallTime wall);
    // False: the quorum does not have this lease any more.
    void on_leased(std::uint64_t round, bool held, Instant now);
    // False: the keys were not as they had been read.
    void on_taken(std::uint64_t round, bool written, Instant now);
    // The quorum did not answer. What was asked may have taken effect, or may do so later.
    void on_failed(std::uint64_t round, Instant now);
    // The quorum refused a write. The lease may be the reason, so the next try for the lead has a new one.
    void on_refused(std::uint64_t round, Instant now);

    std::optional<Leader> leader(Instant now) const override;
    // The quorum has answered at least once.
    bool informed() const { return informed_; }

  private:
    using Kind = Request::Kind;
    enum class Step : std::uint8_t { kNone, kRenewing, kReading, kGranting, kTaking };

    bool expects(std::uint64_t round, Instant now);
    void ask(Kind kind);
    void follow(const std::optional<Leader>& leader, bool own);
    void take();
    void win(Token token);
    void rest(Duration least, Duration most);
    void drop_lease();

    void give_up() override;
    void lead_ended(bool released) override;
    void try_after(Duration least, Duration most) override;

    const Settings settings_;
    std::vector<Request> requests_;
    LeaseId lease_ = 0;
    std::optional<Leader> heard_;        // another process that leads
    std::optional<Instant> free_since_;  // nobody leads, as far as this process knows
    Duration patience_{};
    Instant try_at_{};  // the next round
    int failures_ = 0;  // of rounds since the last success
    bool informed_ = false;

    // The round that is under way.
    std::uint64_t round_ = 0;
    Step step_ = Step::kNone;
    bool changed_ = false;  // the keys, meanwhile
    Instant leased_{};      // the sending of kGrant or kRenew
    Token token_ = 0;       // of kTake
    std::int64_t token_revision_ = 0;
};

}  // namespace outrider::leadership
