// outrider demo leader: three ledgers share one journal, and only the leader may write. The first leader is
// killed, and the next one is paused.
//
// All numbers are measured: a write counts as acknowledged when its client got 201, and as lost when the
// journal lacks it.
#include <algorithm>
#include <array>
#include <atomic>
#include <csignal>
#include <cstdio>
#include <ctime>
#include <fstream>
#include <mutex>
#include <thread>
#include <unordered_set>
#include <vector>

#include <fcntl.h>
#include <nlohmann/json.hpp>
#include <sys/file.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/units.h"
#include "base/uv/loop.h"
#include "cli/common/admin_client.h"
#include "cli/demo/common.h"
#include "cli/demo/demo.h"

namespace outrider::cli {

namespace {
using namespace std::chrono_literals;
namespace fs = std::filesystem;

constexpr std::size_t kMembers = 3;
constexpr std::size_t kWritersPerSidecar = 12;
constexpr Duration kBetweenWrites = 50ms;

// Returns false after Ctrl-C, which ends the demonstration.
bool interruptible_sleep(Duration length) {
    for (const Instant end = uv::read_clock() + length; uv::read_clock() < end && interrupted == 0;)
        delay_for(20ms);
    return interrupted == 0;
}

void narrate(const std::string& event, const std::string& measured = {}) {
    const std::time_t now = uv::read_wall_clock().unix_seconds();
    std::tm local{};
    ::localtime_r(&now, &local);
    std::printf("%02d:%02d:%02d  %-*s%s\n", local.tm_hour, local.tm_min, local.tm_sec,
                measured.empty() ? 0 : 40, event.c_str(), measured.c_str());
    std::fflush(stdout);
}

struct Member {
    std::string name;
    std::uint16_t port = 0;
    std::uint16_t admin = 0;
    std::uint16_t ledger_port = 0;
    std::string config;
    Child ledger;
    Child sidecar;
};
using Members = std::array<Member, kMembers>;

// Runs clients that write through all sidecars; each client sends one write at a time.
class Writers {
  public:
    explicit Writers(const Members& members) {
        for (std::size_t i = 0; i < kMembers * kWritersPerSidecar; ++i)
            threads_.emplace_back([this, i, port = members[i % kMembers].port] { write(i, port); });
    }
    void join() {
        stopping_ = true;
        for (std::thread& thread : threads_)
            thread.join();
    }
    struct Acknowledged {
        Instant at;
        std::string reference;
    };
    std::vector<Acknowledged> acknowledged() const {
        const std::lock_guard lock(mutex_);
        return acknowledged_;
    }

  private:
    void write(std::size_t writer, std::uint16_t port) {
        for (int i = 0; !stopping_; ++i) {
            const std::string reference = std::to_string(writer) + "-" + std::to_string(i);
            const HttpResponse response =
                send_request(port, "POST", "/transfers",
                             R"({"from":1,"to":2,"amount":1,"reference":")" + reference + "\"}",
                             "Content-Type: application/json\r\n");
            if (response.status == 201) {
                const std::lock_guard lock(mutex_);
                acknowledged_.push_back({uv::read_clock(), reference});
            }
            delay_for(kBetweenWrites);
        }
    }

    std::atomic<bool> stopping_{false};
    mutable std::mutex mutex_;
    std::vector<Acknowledged> acknowledged_;
    std::vector<std::thread> threads_;
};

// Summarises the ledgers' journal.
struct JournalSummary {
    explicit JournalSummary(const fs::path& journal) {
        std::ifstream lines(journal);
        std::string reference;
        std::uint64_t id = 0, from = 0, to = 0, amount = 0, token = 0, highest = 0;
        while (lines >> reference >> id >> from >> to >> amount >> token) {
            references.insert(reference);
            if (token < highest) ++outdated;
            highest = std::max(highest, token);
        }
    }
    std::unordered_set<std::string> references;
    // Counts a former leader's writes that follow those of a newer leader.
    std::size_t outdated = 0;
};

class LeaderDemo {
  public:
    LeaderDemo(const DemoOptions& options, fs::path folder)
        : options_(options), lease_(*parse_duration(options.lease)), folder_(std::move(folder)) {}
    ~LeaderDemo() {
        // SIGKILL also ends a process that is stopped.
        for (Member& member : members_) {
            stop(member.sidecar, SIGKILL);
            stop(member.ledger, SIGKILL);
        }
        if (writers_) writers_->join();
    }

    // Both return false on failure, with the reason on stderr.
    bool start_all();
    bool show();

  private:
    bool start_sidecar(Member& member);
    // Returns null after Ctrl-C, or when no leader is elected in time.
    Member* wait_for_leader(const Member* former);
    bool kill_leader(Member& leader);
    bool stop_leader(Member& leader);
    std::string writes_per_second() const;
    std::string outage_and_losses(Instant since) const;

    const DemoOptions& options_;
    const Duration lease_;
    const fs::path folder_;
    const fs::path journal_ = folder_ / "journal";
    Members members_;
    std::unique_ptr<Writers> writers_;
};

bool LeaderDemo::start_sidecar(Member& member) {
    const auto started = start({kSelf, "run", "-c", member.config}, false);
    if (started) member.sidecar = *started;
    return started || demo_failed(started.error().message) == 0;
}

bool LeaderDemo::start_all() {
    std::string group =
        "\n[leadership.ledger]\nsecret = \"for this demonstration on loopback only\"\nlease = \"" +
        options_.lease + "\"\n\n[leadership.ledger.members]\n";
    for (std::size_t i = 0; i < kMembers; ++i) {
        Member& member = members_[i];
        member.name = "ledger-" + std::to_string(i);
        member.port = free_port(static_cast<std::uint16_t>(options_.port + i));
        member.admin = free_port(static_cast<std::uint16_t>(options_.admin_port + i));
        group += member.name + " = \"127.0.0.1:" + std::to_string(member.port) + "\"\n";
    }
    for (Member& member : members_) {
        const auto ledger = start({kSelf, "ledger", "--quiet", "--listen", "127.0.0.1:0", "--initial",
                                   "1000000000", "--journal", journal_.string(), "--shared"},
                                  true);
        if (!ledger) return demo_failed(ledger.error().message) == 0;
        member.ledger = *ledger;
        const auto address = first_address(ledger->out);
        if (!address) return demo_failed("a ledger did not start") == 0;
        member.ledger_port = static_cast<std::uint16_t>(std::stoi(address->substr(address->rfind(':') + 1)));
        member.config = folder_ / (member.name + ".toml");
        std::ofstream(member.config)
            << "# Written by outrider demo leader.\n[node]\nname = \"" << member.name << "\"\nstate = \""
            << (folder_ / member.name).string() << "\"\n\n[runtime]\nworkers = 1\nmax_connections = 1000\n\n"
            << "[admin]\nlisten = \"127.0.0.1:" << member.admin
            << "\"\n\n[log]\nlevel = \"error\"\naccess = \"off\"\n"
            << group << "\n[[listener]]\nname = \"inbound\"\nlisten = \"127.0.0.1:" << member.port
            << "\"\n\n[[route]]\nlistener = \"inbound\"\ncluster = \"ledger\"\nleader_guard = \"ledger\"\n\n"
            << "[[cluster]]\nname = \"ledger\"\nendpoints = [\"" << *address
            << "\"]\nhealth = { path = \"/healthz\" }\n";
        if (!start_sidecar(member)) return false;
    }
    return true;
}

Member* LeaderDemo::wait_for_leader(const Member* former) {
    const Instant end = uv::read_clock() + 4 * lease_ + 10s;
    while (uv::read_clock() < end && interruptible_sleep(50ms)) {
        for (Member& member : members_) {
            if (&member == former) continue;
            const auto response = admin_call({"127.0.0.1", member.admin}, "GET", "/leader/ledger", 1s);
            if (response && response->status == 200) return &member;
        }
    }
    if (interrupted == 0) demo_failed("no leader was elected");
    return nullptr;
}

std::string LeaderDemo::writes_per_second() const {
    const auto all = writers_->acknowledged();
    const Instant since = uv::read_clock() - 1s;
    return std::to_string(std::count_if(all.begin(), all.end(),
                                        [since](const auto& write) { return write.at > since; })) +
           " writes/s";
}

std::string LeaderDemo::outage_and_losses(Instant since) const {
    const auto all = writers_->acknowledged();
    const JournalSummary booked(journal_);
    // The pause may not be over yet.
    Duration longest = all.empty() ? Duration{} : uv::read_clock() - all.back().at;
    std::size_t lost = 0;
    for (std::size_t i = 0; i < all.size(); ++i) {
        if (i > 0 && all[i].at > since) longest = std::max(longest, all[i].at - all[i - 1].at);
        if (booked.references.count(all[i].reference) == 0) ++lost;
    }
    char text[120];
    std::snprintf(text, sizeof text, "%.1f s without a writer; %s of %s acknowledged writes lost",
                  seconds_of(longest), with_commas(lost).c_str(), with_commas(all.size()).c_str());
    return text;
}

bool LeaderDemo::kill_leader(Member& leader) {
    const Instant killed = uv::read_clock();
    stop(leader.sidecar, SIGKILL);
    narrate("killed " + leader.name + "'s sidecar");
    const Member* const next = wait_for_leader(&leader);
    if (next == nullptr || !interruptible_sleep(500ms)) return false;
    narrate(next->name + " leads", outage_and_losses(killed));
    // Two of three have to vote for the next change.
    if (!start_sidecar(leader)) return false;
    if (!becomes_ready(leader.admin, leader.sidecar, 2 * lease_))
        return demo_failed(leader.name + "'s sidecar did not become ready") == 0;
    narrate("started " + leader.name + "'s sidecar again");
    return true;
}

// Stops the ledger and its sidecar, like a host that pauses a virtual machine. The ledger stops first, so
// that writes queue up in it.
bool LeaderDemo::stop_leader(Member& leader) {
    const Instant stopped = uv::read_clock();
    {
        // A ledger that is stopped while it holds the journal's lock would block all of them.
        const int journal = ::open(journal_.c_str(), O_RDONLY | O_CLOEXEC);
        ::flock(journal, LOCK_EX);
        ::kill(leader.ledger.pid, SIGSTOP);
        int status = 0;
        ::waitpid(leader.ledger.pid, &status, WUNTRACED);
        ::close(journal);
    }
    if (!interruptible_sleep(100ms)) return false;
    ::kill(leader.sidecar.pid, SIGSTOP);
    narrate("stopped " + leader.name + " and its sidecar");
    const Member* const next = wait_for_leader(&leader);
    if (next == nullptr || !interruptible_sleep(500ms)) return false;
    narrate(next->name + " leads", outage_and_losses(stopped));
    if (!interruptible_sleep(stopped + 2 * lease_ - uv::read_clock())) return false;
    ::kill(leader.ledger.pid, SIGCONT);
    ::kill(leader.sidecar.pid, SIGCONT);
    if (!interruptible_sleep(1s)) return false;
    const auto seen =
        nlohmann::json::parse(send_request(leader.ledger_port, "GET", "/control").body, nullptr, false);
    if (!seen.contains("observed")) return demo_failed(leader.name + " does not respond") == 0;
    narrate(leader.name + " woke up; " + next->name + " leads",
            std::to_string(seen["observed"]["outdated_writes"].get<std::uint64_t>()) +
                " old writes were waiting in " + leader.name + "; " +
                std::to_string(JournalSummary(journal_).outdated) + " took effect");
    return true;
}

bool LeaderDemo::show() {
    std::printf(
        "\nThree ledgers share one journal; only the leader may write. Their sidecars are on ports %u, %u "
        "and %u.\n"
        "Meanwhile, in a second terminal: outrider ctl leadership list --admin 127.0.0.1:%u\n\n",
        members_[0].port, members_[1].port, members_[2].port, members_[2].admin);
    std::fflush(stdout);
    writers_ = std::make_unique<Writers>(members_);
    for (const auto& fail : {&LeaderDemo::kill_leader, &LeaderDemo::stop_leader}) {
        Member* const leader = wait_for_leader(nullptr);
        if (leader == nullptr || !interruptible_sleep(1500ms)) return false;
        narrate(leader->name + " leads", writes_per_second());
        if (!interruptible_sleep(2 * lease_) || !(this->*fail)(*leader)) return false;
    }
    return interruptible_sleep(2s);
}

}  // namespace

int demo_leader(const DemoOptions& options) {
    catch_signals();
    leave_pod();
    const DemoFolder folder;
    if (folder.path.empty()) return 1;
    bool shown = false;
    {
        LeaderDemo demo(options, folder.path);
        shown = demo.start_all() && demo.show();
    }
    if (!shown && interrupted == 0) return 1;
    std::printf("\nEverything is stopped.\n");
    return 0;
}

}  // namespace outrider::cli
