// Elects a leader in a group without a quorum. This sidecar votes, and leads when a majority has voted for
// it. Pure.
//
// Timing follows the lease. A round may take nearly a whole lease, and resends its request to the members
// that have not agreed yet. Of two candidates the lower ballot yields. So a connected majority elects a
// leader if one disk write and three round trips take at most 60 % of the lease.
//
// The caller carries out Effects after each input, and calls on_time() at wake_at().
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "control/leadership/candidacy.h"

namespace outrider::leadership {

struct Settings {
    std::string group;
    std::string self;                  // a name in `members`
    std::vector<std::string> members;  // sorted names
    std::string members_text;          // Message::members
    Duration lease{};
    std::uint16_t port = 0;
    std::string host{};  // Message::host
};

struct Effects {
    struct Outgoing {
        // Names a member, possibly this one. The caller feeds such a message to on_message(), but not
        // reentrantly. A reply to a process with a different member list may name a non-member; it goes to
        // the request's source address.
        std::string to;
        Message message;
        // This token must be durable in `state` before the message is sent; if the write fails, the message
        // is dropped. Each Accept has one. The caller writes it only if `state` holds a lower token.
        std::optional<Token> durable;
    };
    std::vector<Outgoing> send;
};

// What this member knows of another process's lease, or has voted for.
struct Lease {
    std::uint64_t process = 0;
    Ballot ballot = 0;
    Instant until{};
};
// Prepare and Propose with one ballot, until a majority has accepted.
struct Round {
    bool proposed = false;
    Token token = 0;
    Instant sent{};  // the first Propose
    Instant resend_at{};
    Instant ends{};
    // A majority has promised, but more clocks may reply until then.
    std::optional<Instant> waits_until{};
    std::uint32_t promised = 0, accepted = 0;  // one bit per member index
    // A member whose vote this round needs has promised a higher ballot.
    bool outbid = false;
};

class Election final : public Candidacy {
  public:
    // `known`: the highest token in `state`.
    Election(Settings settings, std::uint64_t boot, Token known, std::uint64_t seed, Instant now);

    void on_message(const Message& message, Instant now, WallTime wall);
    void on_time(Instant now, WallTime wall) override;
    Instant wake_at() const override;
    Effects take_effects();

    std::optional<Leader> leader(Instant now) const override;
    // True once this member has listened long enough after its start (rule 4), and no running member has
    // different settings.
    bool votes(Instant now) const;
    // Describes how another member's settings differ, for the log. Empty if no mismatch was seen recently.
    const std::string& disagreement() const;
    // While this process leads with a token that may be too low, says how the members' clocks differed.
    std::string_view token_doubt() const { return lead_ ? clocks_.doubt() : std::string_view(); }

  private:
    bool wants_rounds() const { return lead_ ? renews_ : healthy_ && !draining_ && eligible_; }
    // The acceptor's role.
    void vote(const Message& message);
    void yield();
    void note_proposal(const Message& message);
    void release(const Message& message);
    void on_settings_mismatch(const Message& message);
    // The proposer's role.
    void begin_round();
    void send_request();
    void count(const Message& message, std::uint32_t member);
    void propose_if_ready();
    void win();
    void abort_round() override;
    void lead_ended(bool released) override;
    void try_after(Duration delay_min, Duration delay_max) override;

    Message make(Message::Kind kind, Ballot ballot) const;
    void reply(const Message& request, Message message);
    void broadcast(const Message& message);

    const Settings settings_;
    const std::uint64_t boot_;
    std::uint32_t member_index_ = 0;  // in `members`
    Effects effects_;
    Token wall_ = 0;  // of the latest input

    Instant votes_at_{};
    Instant hello_at_{};
    std::string disagreement_;
    Ballot promised_ = 0;            // a lower ballot is refused
    std::uint64_t promised_to_ = 0;  // the process
    Token accepted_ = 0;             // a new leader needs no less
    Lease vote_;
    // The latest Propose of another process, whether or not this member voted for it.
    Lease heard_;
    Leader heard_leader_;
    Instant heard_at_{};
    Lease released_;  // a Release may overtake its Propose
    // This member has promised another candidate's ballot, and does not campaign until then. It yields only
    // once between two proposals or rounds, because a candidate that receives nothing never stops preparing.
    std::optional<Instant> yields_until_;

    Ballot ballot_ = 0;          // the latest of this process
    std::uint64_t counter_ = 0;  // highest ballot counter seen
    int failures_ = 0;           // since the last success
    std::optional<Round> round_;
    MajorityClock clocks_;
};

}  // namespace outrider::leadership
