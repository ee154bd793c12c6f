// Lists the deliberate bugs that prove that the simulators find faults. base/deliberate_bug.h says how they
// are enabled.
//   * The bugs from 201 on are in Election, for sim_paxos. Their comments cite the rules in election.h.
//   * The bugs from 301 on are in KeyElection, for sim_leader_keys.
//   * The bugs from 701 on are in LeaseElection, for sim_leader_lease.
#pragma once

#include "base/deliberate_bug.h"

namespace outrider::leadership {

enum class Bug : int {
    // A leader does not subtract the 5 % by which clocks may differ.
    kTrustsWholeLease = 201,
    // Breaks rule 1: a lease belongs to a name, so a restarted process inherits it.
    kLeaseOfName = 202,
    // Breaks rule 2: a higher ballot replaces a running lease.
    kReplacesRunningLease = 203,
    // Breaks rule 3: a lease counts from the arrival of the Accept.
    kCountsFromResponse = 204,
    // Breaks rule 4: a restarted member votes without listening first.
    kVotesAtOnce = 205,
    // Breaks rule 5: an Accept revives a leadership that has ended.
    kReusesEndedLease = 206,
    // Breaks rule 6: a Release also ends a newer lease.
    kLateReleaseEndsAll = 207,
    // A token follows the candidate's own wall clock.
    kOwnWallClock = 208,
    // The wall time is one that a majority of the replies has reached, not of all members.
    kMajorityOfReplies = 209,
    // Any majority of replies counts as proof that the clocks agree.
    kClocksAlwaysAgree = 210,
    // A member's clock is assumed to have been read when the Prepare was sent.
    kClockReadAtPrepare = 211,
    // A member's clock is assumed to have been read when its reply arrived.
    kClockReadAtReply = 212,
    // Clocks that agree later end the doubt about a token that was too low.
    kAgreementEndsDoubt = 213,
    // Each round waits again for more clocks.
    kEachRoundWaits = 214,
    // A leader stays although the clocks have proved that its token is behind.
    kKeepsLowToken = 215,
    // A round times out after 400 ms, whatever the lease.
    kShortRounds = 220,
    // A member ignores a new leader whose ballot is below one that it heard long ago.
    kRemembersOldBallot = 221,
    // A round sends each request only once.
    kNoResend = 222,
    // A member campaigns although it has just promised another member's ballot.
    kNeverYields = 223,
    // A member yields to each new ballot, even if no leader comes of them.
    kAlwaysYields = 224,
    // A member that has accepted a failed candidate's higher token refuses the leader's renewals.
    kRefusesLowRenewal = 225,

    // A leader does not subtract the 5 % by which clocks may differ.
    kKeysTrustWholeLease = 301,
    // A lease counts from the arrival of the quorum's response.
    kKeysCountFromResponse = 302,
    // A process leads if `leader` holds its name, whatever the lease.
    kKeysLeaseOfName = 303,
    // A leadership that has ended is renewed.
    kKeysReuseEndedLease = 304,
    // A leader does not read `leader` after a renewal.
    kRenewsWithoutRead = 305,
    // The transaction does not compare `token`.
    kTakesAnyToken = 306,
    // A process does not revoke its former lease again when `leader` is still attached to it.
    kRevokesOnce = 307,
    // A write times out as soon as a renewal does.
    kShortWrites = 308,
    // A process begins to lead with a lease that slow writes have nearly used up.
    kLeadsOnOldGrant = 309,
    // A process that does not lead renews its lease for ever, although no response arrives.
    kRenewsUnheard = 310,

    // A leader does not subtract the 5 % by which clocks may differ.
    kLeaseTrustedWhole = 701,
    // A lease counts from the arrival of the API server's response.
    kLeaseCountsFromResponse = 702,
    // The holder is a node's name, so a second process of that name inherits the Lease.
    kHolderIsName = 703,
    // A process waits for its own lease, not for the one that the holder has recorded.
    kWaitsOwnLease = 704,
    // A Lease without a holder is free at once, even if it replaces a deleted one.
    kTakesNewLease = 705,
    // A renewal may repeat the former one, so the version stays.
    kRenewsUnchanged = 706,
    // The wait for a holder starts again only when the holder changes.
    kIgnoresRenewals = 707,
    // A PUT has no uid, so it creates a deleted Lease again.
    kPutWithoutUid = 708,
    // A process trusts an old copy of the Lease that names it.
    kOwnsCopy = 709,
    // The late response to a renewal revives a leadership that has ended.
    kRenewalRevivesLead = 710,
    // A token ignores the Lease's token.
    kTokenIsClock = 711,
    // A token ignores the clock.
    kTokenWithoutClock = 712,
    // A former leader leaves its Lease to expire.
    kNeverReleases = 713,
    // A process repeats a failed write without reading the Lease.
    kWritesWithoutRead = 714,
    // A member that volunteers as the successor records its own lease.
    kVolunteerShortensLease = 715,
};

}  // namespace outrider::leadership
