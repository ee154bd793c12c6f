#include "control/leadership/membership.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>
#include <fmt/ranges.h>

namespace outrider::leadership {
namespace {

constexpr int kReportsPerLease = 4;

// Notices can come from any process with the secret. Further senders are ignored.
constexpr std::size_t kHeardProcessesMax = 32;

std::string as_inline_table(const MemberList& list) {
    std::vector<std::string> entries;
    for (const std::string& name : list.names) {
        const std::string key = name.find('.') == std::string::npos ? name : '"' + name + '"';
        entries.push_back(fmt::format("{} = \"{}\"", key, list.address_of(name)));
    }
    return fmt::format("{{ {} }}", fmt::join(entries, ", "));
}

}  // namespace

Membership::Membership(Election& election, std::uint64_t epoch, Instant now)
    : election_(election),
      epoch_(epoch | 1),
      rested_at_(now + lease() + drift(lease())),
      send_at_(now),
      wake_at_(now) {}

// ---- reports ----

void Membership::on_report(const std::string& from, const MembersReport& report, Instant now) {
    if (report.group == election_.settings().group && report.lease == lease()) heard_[from] = {report, now};
}

void Membership::on_notice(const Message& notice, Instant now) {
    if (notice.group != election_.settings().group || notice.lease != lease()) return;
    if (notice.previous != electorate().members.id || heard_.size() >= kHeardProcessesMax) return;
    const std::optional<MemberList> list = MemberList::parse(notice.members);
    if (!list || notice.from == self()) return;

    Peer& peer = heard_[notice.from];
    if (peer.report.epoch == 0) peer = {{.stance = stance_of(notice), .list = *list}, now};
}

std::vector<Membership::Outgoing> Membership::step(Token stored, Instant now) {
    std::erase_if(heard_, [&](const auto& peer) { return now >= peer.second.heard_at + lease(); });
    Electorate next = electorate();
    if (next.stance().changes()) {
        next.settled = next.settled || may_settle(stored, now);
    } else {
        next.learned = learn_list();
    }
    if (next != electorate()) election_.set_electorate(next);

    if (now >= send_at_) {
        sent_.clear();
        send_at_ = now + lease() / kReportsPerLease;
    }
    wake_at_ = now < rested_at_ ? std::min(send_at_, rested_at_) : send_at_;

    std::vector<Outgoing> out;
    for (const std::string& name : next.names()) {
        if (name == self()) continue;
        MembersReport report = own_report(now);
        const auto peer = heard_.find(name);
        if (peer != heard_.end()) report.seen_epoch = peer->second.report.epoch;
        const bool has_members =
            peer != heard_.end() && peer->second.report.stance.members == next.members.id;
        if (report.stance.changes()) report.list = has_members ? next.previous : next.members;
        if (sent_[name] == report) continue;
        sent_[name] = report;
        out.push_back({name, std::move(report)});
    }
    return out;
}

MembersReport Membership::own_report(Instant now) const {
    return {.group = election_.settings().group,
            .lease = lease(),
            .epoch = epoch_,
            .stance = electorate().stance(),
            .votes = election_.votes(now),
            .rested = election_.votes(now) && now >= rested_at_,
            .token = election_.accepted_token()};
}

const MembersReport* Membership::response_of(const std::string& name) const {
    const auto peer = heard_.find(name);
    return peer != heard_.end() && peer->second.report.seen_epoch == epoch_ ? &peer->second.report : nullptr;
}

// Returns the second list of a change that involves this process's only list. A member's file counts more
// than a newcomer's, because the leader needs that member's vote.
MemberList Membership::learn_list() const {
    const MemberList& own = electorate().members;
    const MemberList* found = nullptr;
    for (const auto& [name, peer] : heard_) {
        const Stance& stance = peer.report.stance;
        if (!stance.changes() || !stance.names(own.id)) continue;
        for (const MemberList* list : {&peer.report.list, &electorate().learned}) {
            if (list->id == 0 || list->id == own.id || !stance.names(list->id)) continue;
            if (own.has(name)) return *list;
            if (found == nullptr) found = list;
        }
    }
    return found != nullptr ? *found : MemberList{};
}

// Checks the four rules in membership.h, and asks the election to store the token of rule 4.
bool Membership::may_settle(Token stored, Instant now) {
    const MembersReport own = own_report(now);
    const std::vector<std::string>& old_members = electorate().previous.names;
    std::size_t left = 0;
    Token highest = 0;
    for (const std::string& name : old_members) {
        const MembersReport* const report = name == self() ? &own : response_of(name);
        if (report == nullptr || !report->rested) continue;
        if (report->stance.members != own.stance.members || !report->stance.is_within(own.stance)) continue;
        ++left;
        highest = std::max(highest, report->token);
    }
    if (left <= old_members.size() / 2) return false;

    if (stored >= highest) return true;
    election_.store_token(highest);
    return false;
}

// ---- reloads ----

std::string Membership::objection(const MemberList& members, const MemberList& previous, Instant now) const {
    const Stance own = electorate().stance();
    const Stance next{members.id, previous.id};
    if (next.members == own.members && next.previous == own.previous) return {};

    if (own.changes() && next == Stance{own.members}) {
        const std::string why = waits_for(now);
        return why.empty() ? why
                           : "keep previous_members until the change has settled; it is waiting for " + why;
    }
    if (own.changes() && next != Stance{own.previous, own.members})
        return "a change of members is in progress. To finish it, remove previous_members after it has "
               "settled. "
               "To abandon it, swap members and previous_members";
    if (!own.changes() && next.previous != own.members)
        return "to change the members, list the current ones too: previous_members = " +
               as_inline_table(electorate().members);

    for (const auto& [name, peer] : heard_) {
        // A stray process must not keep the operator from abandoning a change.
        if (!own.changes() && !peer.report.stance.is_within(next))
            return name +
                   " is running with different members or previous_members. Check both files for typos. "
                   "If it still has the file of an earlier change, finish that change there, or stop it";
    }
    if (const std::string why = missing_voters(members, next); !why.empty())
        return "a majority of members must be voting, but " + why;
    if (const std::string why = missing_voters(previous, next); !why.empty())
        return "a majority of previous_members must be voting, but " + why;
    return {};
}

std::string Membership::missing_voters(const MemberList& list, const Stance& next) const {
    std::vector<std::string> missing;
    for (const std::string& name : list.names) {
        const MembersReport* const report = response_of(name);
        const bool votes = report != nullptr && report->votes && report->stance.is_within(next);
        if (name != self() && !votes) missing.push_back(name + " at " + list.address_of(name));
    }
    if (missing.size() <= list.names.size() / 2) return {};
    return fmt::format(
        "these are not: {}. Check their addresses, start them with the same lists, and reload when they are "
        "ready",
        fmt::join(missing, ", "));
}

void Membership::reload(const MemberList& members, const MemberList& previous, Instant now) {
    if (members == electorate().members && previous == electorate().previous) return;
    Electorate next{members, previous};
    if (next.stance().changes()) {
        rested_at_ = now + lease() + drift(lease());
        epoch_ += 2;  // stays odd, so never 0
    } else {
        // Other processes may still have both lists.
        next.learned = electorate().previous;
    }
    election_.set_electorate(next);
}

// ---- progress ----

std::string Membership::waits_for(Instant now) const {
    const Stance own = electorate().stance();
    const MemberList& members = electorate().members;
    for (const auto& [name, peer] : heard_) {
        const Stance& stance = peer.report.stance;
        if (stance.members != own.members || !stance.is_within(own))
            return name + " to reload the same lists";
    }
    if (!own.settled) return "a majority of previous_members to run with the new file for one lease";

    // Without `previous_members`, this process can rely only on voters that are open to the new list.
    for (const auto& [name, peer] : heard_) {
        if (members.has(name) && !peer.report.stance.is_open_to(own.members))
            return name + " to hear from a majority of previous_members";
    }
    if (!missing_voters(members, own).empty()) return "a majority of the new members to vote";

    const std::optional<Leader> leader = election_.leader(now);
    return leader && !members.has(leader->name) ? leader->name + " to hand over leadership" : "";
}

bool Membership::stands_aside() const {
    const Electorate& own = electorate();
    if (own.stance().changes())
        return !own.members.has(self()) || (!own.previous.has(self()) && !own.settled);

    // Another member has begun a change that removes this one, whose own file is still the old one.
    return !own.learned.has(self()) && std::ranges::any_of(heard_, [&](const auto& peer) {
        const Stance& stance = peer.second.report.stance;
        return own.members.has(peer.first) && stance.changes() && stance.members == own.learned.id;
    });
}

}  // namespace outrider::leadership
