// Simulates the sidecar's request path: the product's own code from the acceptor to the upstream connection,
// between scripted clients and upstreams, on virtual time. runner.h has the command line.
//
// proxy/ledger.h lists the guarantees about requests and responses. This file checks that each exchange ends
// exactly once: every connection ends, every counter of work in progress returns to zero, and no socket
// leaks.
//
// Not simulated: TLS, HTTP/2, batches, leader routing and reloads.
#include <algorithm>
#include <deque>
#include <memory>

#include "base/log.h"
#include "tests/sim/proxy/client.h"
#include "tests/sim/proxy/sidecar.h"
#include "tests/sim/proxy/upstream.h"
#include "tests/sim/runner.h"

namespace outrider::sim_proxy {
namespace {

using namespace std::chrono_literals;

// This is longer than all timeouts of the sidecar together.
constexpr Duration kTimeMax = 20min;

class Simulation {
  public:
    Simulation(std::uint64_t seed, bool calm, bool trace)
        : world_(seed, trace),
          scenario_(scenario_of(world_.dice().below(kScenarios))),
          slow_(!calm && scenario_.stores_keys && world_.dice().chance(0.25)),
          fault_rate_(calm || slow_ ? 0 : world_.dice().one_of({0.0, 0.1, 0.3, 0.3, 0.5, 0.5, 0.8})),
          ledger_(world_, scenario_, conditions()),
          network_(world_, fault_rate_, [this](Socket& socket) { return accept(socket); }),
          sidecar_(world_, network_, scenario_) {}

    sim::Summary run() {
        world_.trace("fault rate {}, configuration:\n{}", fault_rate_, scenario_.toml);
        start_clients();
        const Instant limit = world_.now() + kTimeMax;
        while (!world_.violation() && unfinished_work() != nullptr && world_.step(limit)) {
        }
        sim::Summary summary;
        summary.ended = world_.now();
        summary.digest = world_.digest();
        if (const char* work = unfinished_work())
            world_.violate(fmt::format("the number of {} never returns to zero", work));
        stop();
        check_counts();
        summary.violation = world_.violation();
        summary.counts = counts();
        return summary;
    }

  private:
    Ledger::Conditions conditions() const {
        if (slow_) return Ledger::Conditions::kSlow;
        return fault_rate_ == 0 ? Ledger::Conditions::kFaultless : Ledger::Conditions::kFaulty;
    }

    std::unique_ptr<Peer> accept(Socket& socket) {
        if (world_.dice().chance(fault_rate_ / 6)) return nullptr;
        const bool reused = scenario_.endpoints > 1 && socket.remote.ip() == scenario_.endpoint_ip(0);
        if (scenario_.names_service && (reused || world_.dice().chance(fault_rate_ / 3)))
            return std::make_unique<OtherService>(socket);
        // A port forwarder whose service is down accepts the connection and then closes it.
        if (world_.dice().chance(fault_rate_ / 4))
            world_.after(world_.dice().between(1us, 2ms), [&socket] { socket.peer_close(); });
        return std::make_unique<Upstream>(world_, ledger_, socket, fault_rate_);
    }

    void start_clients() {
        Dice& dice = world_.dice();
        const Duration spread = dice.one_of<Duration>({1ms, 10ms, 10ms, 300ms});
        for (std::uint64_t left = 1 + dice.below(6); left > 0; --left) {
            Client& client = clients_.emplace_back(world_, ledger_, fault_rate_);
            Socket& listener = *sidecar_.listeners()[dice.below(scenario_.workers)];
            // By then every worker has its snapshot.
            world_.after(2ms + dice.between(0ms, spread), [this, &client, &listener] {
                if (!listener.closed()) client.connect(network_, listener);
            });
        }
    }

    const char* unfinished_work() const {
        const bool finished =
            std::all_of(clients_.begin(), clients_.end(), [](const Client& c) { return c.finished(); });
        return finished ? sidecar_.unfinished_work() : "open connections of clients";
    }

    // Upstreams still execute the requests that are already in transit.
    void stop() {
        world_.trace("the sidecar stops");
        sidecar_.stop();
        const Instant limit = world_.now() + 5s;
        while (world_.step(limit)) {
        }
    }

    void check_counts() {
        const std::uint64_t ended = sidecar_.totals().exchanges;
        if (ended < ledger_.responses_received() || ended > ledger_.requests()) {
            world_.violate(fmt::format("the sidecar counted {} exchanges for {} requests and {} responses",
                                       ended, ledger_.requests(), ledger_.responses_received()));
        }
        if (const char* work = sidecar_.unfinished_work())
            world_.violate(fmt::format("the number of {} is not zero after the stop", work));
        if (!network_.all_closed()) world_.violate("a socket is still open after the stop");
    }

    sim::Summary::Counts counts() const {
        const Sidecar::Totals totals = sidecar_.totals();
        sim::Summary::Counts out = ledger_.counts();
        out.insert(out.end(), {{"retries", totals.retries},
                               {"failed connects", totals.connect_failures},
                               {"refused by another service", totals.misdirected},
                               {"pipelined", totals.pipelined},
                               {"resent after a pipeline ended", totals.pipeline_replays}});
        return out;
    }

    World world_;
    const Scenario& scenario_;
    const bool slow_;
    const double fault_rate_;
    Ledger ledger_;
    Network network_;
    Sidecar sidecar_;
    std::deque<Client> clients_;
};

sim::Summary simulate(std::uint64_t seed, bool calm, bool trace) {
    if (trace) (void)set_log_level("debug");
    return Simulation(seed, calm, trace).run();
}

}  // namespace
}  // namespace outrider::sim_proxy

int main(int argc, char** argv) {
    return outrider::sim::run(argc, argv, {"sim_proxy", outrider::sim_proxy::simulate});
}
