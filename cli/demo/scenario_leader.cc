// Shows a failover, and why a lease alone is not enough. When the leader dies, one of its writes is still in
// flight. Only the fencing token lets the storage refuse that late write. The scenario reads all tokens from
// the ledgers' journal.
#include <algorithm>
#include <fstream>

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include "cli/demo/examples.h"
#include "cli/demo/scenarios.h"

namespace outrider::cli::tour {
namespace {

constexpr std::size_t kMembers = 3;
// Sending these payments takes 3 s, which is deliberate. If the first leader died much sooner after its
// election, the group would wait for an extra lease period, as it does at startup.
constexpr std::size_t kPaymentsPerLeader = 150;
constexpr const char* kJournal = "journal";

struct Member {
    Ledger ledger;
    Sidecar sidecar;
};

std::vector<Member> start_members(Stage& stage) {
    Variables variables{{"LEDGER_SECRET", "for this demonstration on loopback only"}};
    for (std::size_t i = 0; i < kMembers; ++i)
        variables[fmt::format("MEMBER_{}", i)] = loopback(stage.reserve_port());
    std::vector<Member> members;
    for (std::size_t i = 0; i < kMembers; ++i) {
        const Ledger ledger =
            stage.start_ledger(fmt::format("app-{}", i), {"--journal", kJournal, "--shared"});
        variables["APP"] = loopback(ledger.port);
        const Sidecar sidecar = stage.start_sidecar(
            {.name = fmt::format("ledger-{}", i), .config = kLeaderExample, .variables = variables});
        members.push_back({.ledger = ledger, .sidecar = sidecar});
    }
    for (const Member& member : members)
        stage.wait_until_ready(member.sidecar);
    return members;
}

const Member& wait_for_leader(Stage& stage, const std::vector<Member>& members) {
    const auto leads = [](const Member& member) {
        return ask(member.sidecar.admin_port, {.path = "/leader/ledger"}).status == 200;
    };
    auto leader = members.end();
    stage.wait_for("the election of a leader", [&] {
        leader = std::ranges::find_if(members, leads);
        return leader != members.end();
    });
    return *leader;
}

const Member& other_than(const Member& member, const std::vector<Member>& members) {
    return &member == &members.front() ? members.back() : members.front();
}

// Returns the fencing token of each processed payment with this reference.
std::vector<std::uint64_t> tokens_in_journal(const Stage& stage, const std::string& reference) {
    std::vector<std::uint64_t> tokens;
    std::ifstream lines(stage.directory() / kJournal);
    for (std::string line; std::getline(lines, line);) {
        if (line.starts_with(reference + " ")) tokens.push_back(std::stoull(line.substr(line.rfind(' '))));
    }
    return tokens;
}

LoadPlan payments_through(const Member& member, const std::string& reference, std::size_t total) {
    return {.port = member.sidecar.port,
            .request = [reference](std::size_t) { return payment_request(reference); },
            .total = total};
}

// Sends payments through a follower, and returns the token with which the leader processed them.
std::uint64_t send_payments(Stage& stage, const Member& follower, const std::string& reference) {
    const Tally tally = stage.finish(Load(payments_through(follower, reference, kPaymentsPerLeader)));
    const std::vector<std::uint64_t> tokens = tokens_in_journal(stage, reference);
    check(tally.failed == 0, fmt::format("{} of {} payments failed", tally.failed, tally.total()));
    check(tokens.size() == tally.succeeded,
          "the journal does not contain each acknowledged payment exactly once");
    report("the " + reference + " leader", "token {}; {} of {} processed; the longest took {:.2f} s",
           tokens.back(), tokens.size(), tally.total(), seconds_of(tally.longest));
    return tokens.back();
}

// A ledger that is frozen while it holds the journal's lock would block the other ledgers.
void freeze_outside_lock(const Stage& stage, const Ledger& ledger) {
    const int journal = ::open((stage.directory() / kJournal).c_str(), O_RDONLY | O_CLOEXEC);
    check(journal >= 0, "cannot open the ledgers' journal");
    ::flock(journal, LOCK_EX);
    ledger.process.freeze();
    ::close(journal);
}

void kill_with_write_in_flight(Stage& stage, const Member& leader) {
    freeze_outside_lock(stage, leader.ledger);
    const Load late(payments_through(leader, "late", 1));
    stage.wait_for("the leader to send the late write", [&] {
        return metric(leader.sidecar.admin_port, R"(outrider_upstream_in_flight{cluster="app")") > 0;
    });
    // The sidecar may still be connecting to the ledger, and must not be killed before it has sent the
    // payment. So send a request that matches no route, and wait for the 404. The sidecar has a single
    // worker, which sends the payment before it answers that request.
    ask(leader.sidecar.port, {.path = "/no-route"});
    leader.sidecar.process.kill();
}

}  // namespace

void show_leader(Stage& stage) {
    const std::vector<Member> members = start_members(stage);
    const Member& first = wait_for_leader(stage, members);
    const Member& follower = other_than(first, members);
    say("The sidecars elect {}. Clients send their payments to {}.", first.sidecar.process.name(),
        follower.sidecar.process.name());
    const std::uint64_t old_token = send_payments(stage, follower, "first");

    say("The leader's service freezes with a payment in flight, and its sidecar gets kill -9.");
    kill_with_write_in_flight(stage, first);
    const std::uint64_t new_token = send_payments(stage, follower, "next");
    check(new_token > old_token, "the next leader's token is not higher");

    const Member& next = wait_for_leader(stage, members);
    say("{} is now the leader, with a higher token. The frozen service resumes and attempts its write.",
        next.sidecar.process.name());
    first.ledger.process.thaw();
    std::size_t refused = 0;
    std::size_t executed = 0;
    stage.wait_for("the late write", [&] {
        refused = first.ledger.refused_for_old_token();
        executed = tokens_in_journal(stage, "late").size();
        return refused + executed > 0;
    });
    report("the late write", "{} rejected for its outdated token, {} processed", refused, executed);
    check(executed == 0, "the old leader's late write was processed");
}

}  // namespace outrider::cli::tour
