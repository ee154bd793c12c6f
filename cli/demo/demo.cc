// outrider demo shows a restart under load, a payment that is sent three times and a double click, then
// lets the user experiment.
#include "cli/demo/demo.h"

#include <atomic>
#include <csignal>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <thread>
#include <vector>

#include "cli/common/admin_client.h"
#include "cli/demo/common.h"

namespace outrider::cli {

namespace {
using namespace std::chrono_literals;
namespace fs = std::filesystem;

constexpr const char* kPayment = "{\"from\":1,\"to\":2,\"amount\":100}";

std::string payment_fields(std::string_view key) {
    return "Content-Type: application/json\r\nIdempotency-Key: \"" + std::string(key) + "\"\r\n";
}

std::string sidecar_config(std::uint16_t port, std::uint16_t admin, const std::string& ledger,
                           const fs::path& folder) {
    return "# Written by outrider demo.\n[node]\nname = \"demo-sidecar\"\nservice = "
           "\"ledger\"\n\n[runtime]\nworkers = 1\nmax_connections = 1000\n\n"
           "[admin]\nlisten = \"127.0.0.1:" +
           std::to_string(admin) + "\"\n\n[log]\naccess = \"" + (folder / "access.log").string() +
           "\"\n\n[drain]\ndelay = \"0s\"\n\n[[listener]]\nname = \"inbound\"\n"
           "listen = \"127.0.0.1:" +
           std::to_string(port) +
           "\"\n\n[[route]]\nname = \"transfers\"\nlistener = \"inbound\"\n"
           "match = { path = \"/transfers\" }\ncluster = \"ledger\"\ntimeout = \"15s\"\n\n"
           "[route.idempotency]                 # a double click takes effect once, without a key\n"
           "store = \"keys\"\nmode = \"content\"\ncookies = [\"session\"]\n\n"
           "[[route]]\nname = \"ledger\"\nlistener = \"inbound\"\n"
           "cluster = \"ledger\"\ntimeout = \"15s\"\n\n"
           "[route.idempotency]                 # a POST with an Idempotency-Key takes effect once\n"
           "store = \"keys\"\n\n[[cluster]]\nname = \"ledger\"\nendpoints = [\"" +
           ledger + "\"]\n\n[store.keys]\nkind = \"memory\"\n";
}

// Kills the ledger while requests arrive, and restarts it two seconds later. Half of the requests are
// payments.
void restart_under_load(std::uint16_t port, Child& ledger, Child& sidecar, const std::string& address) {
    constexpr int kRequests = 200;
    constexpr Duration kEvery = 20ms;
    constexpr int kKilledAt = 50;    // after a second
    constexpr int kStartedAt = 150;  // after three
    std::printf(
        "1. A restart. 50 requests a second, half of them payments; the application gets kill -9 and is back "
        "two seconds later.\n");
    std::fflush(stdout);
    std::atomic<int> succeeded{0};
    std::vector<std::thread> clients;
    for (int i = 0; i < kRequests && interrupted == 0; ++i) {
        if (i == kKilledAt) stop(ledger, SIGKILL);
        if (i == kStartedAt) {
            if (auto again = start({kSelf, "ledger", "--quiet", "--listen", address}, true)) ledger = *again;
        }
        clients.emplace_back([port, i, &succeeded] {
            const HttpResponse response = i % 2 == 0
                                              ? send_request(port, "GET", "/accounts/1")
                                              : send_request(port, "POST", "/transfers", kPayment,
                                                             payment_fields("load-" + std::to_string(i)));
            if (response.status == 200 || response.status == 201) ++succeeded;
        });
        delay_for(kEvery);
    }
    if (interrupted != 0) stop(sidecar, SIGINT);  // ends waiting requests
    for (std::thread& client : clients)
        client.join();
    if (interrupted != 0) return;
    std::printf("   %d of %d requests succeeded, %d failed. New requests waited in the sidecar.\n\n",
                succeeded.load(), kRequests, kRequests - succeeded.load());
}

int count_transfers(std::uint16_t ledger_port) {
    const std::string all = send_request(ledger_port, "GET", "/transfers").body;
    int count = 0;
    for (std::size_t i = all.find("\"amount\""); i != std::string::npos; i = all.find("\"amount\"", i + 1))
        ++count;
    return count;
}

// Sends the same payment three times under one key, as a client does that has lost the response.
void pay_three_times(std::uint16_t port, std::uint16_t ledger_port) {
    std::printf("2. A payment, sent three times with one Idempotency-Key.\n");
    const int before = count_transfers(ledger_port);
    for (int i = 1; i <= 3; ++i) {
        const HttpResponse response =
            send_request(port, "POST", "/transfers", kPayment, payment_fields("demo"));
        std::printf("   response %d: %d %s\n", i, response.status,
                    response.body.substr(0, response.body.find('\n')).c_str());
    }
    std::printf("   The ledger booked %d: the retries got the stored response.\n",
                count_transfers(ledger_port) - before);
}

// Sends the same payment twice at once, with a session and without a key, as a browser does.
void click_twice(std::uint16_t port, std::uint16_t ledger_port) {
    const auto booked_through = [ledger_port](std::uint16_t to) {
        const auto click = [to] {
            send_request(to, "POST", "/transfers", kPayment,
                         "Content-Type: application/json\r\nCookie: session=alice\r\n");
        };
        const int before = count_transfers(ledger_port);
        std::thread first(click);
        click();
        first.join();
        return count_transfers(ledger_port) - before;
    };
    std::printf("\n3. A double click: the same payment twice, without a key.\n");
    std::printf("   Without the sidecar, the ledger booked %d.\n", booked_through(ledger_port));
    std::printf("   With mode = \"content\", the ledger booked %d.\n", booked_through(port));
}

void print_what_to_try(std::uint16_t port, std::uint16_t admin, const fs::path& folder) {
    std::printf(
        "\nThe ledger and the sidecar keep running. Try them yourself:\n\n"
        "  curl -i http://127.0.0.1:%u/transfers -H 'Idempotency-Key: \"order-1\"' "
        "-H 'Content-Type: application/json' -d '%s'\n"
        "  curl -s http://127.0.0.1:%u/transfers                 shows all transfers\n"
        "  curl -s http://127.0.0.1:%u/clusters                  the sidecar's admin endpoint; open / in a "
        "browser\n"
        "  tail -f %s\n"
        "\nIts configuration: %s\nCtrl-C ends everything.\n\n",
        port, kPayment, port, admin, (folder / "access.log").c_str(), (folder / "sidecar.toml").c_str());
    std::fflush(stdout);
}

// Returns on a signal, or when a child exits by itself.
void wait_for_end(Child& ledger, Child& sidecar) {
    while (interrupted == 0) {
        for (Child* child : {&ledger, &sidecar}) {
            if (!ended(*child)) continue;
            demo_failed(std::string("the ") + (child == &ledger ? "ledger" : "sidecar") + " ended by itself");
            return;
        }
        delay_for(100ms);
    }
}

}  // namespace

int demo(const DemoOptions& options) {
    catch_signals();
    leave_pod();
    const DemoFolder temporary;
    const fs::path& folder = temporary.path;
    if (folder.empty()) return 1;
    Child ledger;
    Child sidecar;
    if (auto started = start({kSelf, "ledger", "--quiet", "--listen", "127.0.0.1:0"}, true); !started) {
        demo_failed(started.error().message);
    } else if (ledger = *started; const auto address = first_address(ledger.out)) {
        const std::uint16_t port = free_port(options.port);
        const std::uint16_t admin = free_port(options.admin_port);
        const fs::path config = folder / "sidecar.toml";
        std::ofstream(config) << sidecar_config(port, admin, *address, folder);
        if (auto run = start({kSelf, "run", "-c", config.string()}, false); !run) {
            demo_failed(run.error().message);
        } else if (sidecar = *run; !becomes_ready(admin, sidecar)) {
            if (interrupted == 0) demo_failed("the sidecar did not become ready");
        } else {
            std::printf(
                "\nA ledger application runs on http://%s, a sidecar in front of it on "
                "http://127.0.0.1:%u.\n\n",
                address->c_str(), port);
            restart_under_load(port, ledger, sidecar, *address);
            const auto ledger_port =
                static_cast<std::uint16_t>(std::stoi(address->substr(address->rfind(':') + 1)));
            if (interrupted == 0) pay_three_times(port, ledger_port);
            if (interrupted == 0) click_twice(port, ledger_port);
            if (interrupted == 0) print_what_to_try(port, admin, folder);
            wait_for_end(ledger, sidecar);
        }
    } else {
        demo_failed("the ledger did not start");
    }
    stop(sidecar, SIGTERM);
    stop(ledger, SIGTERM);
    if (interrupted == 0) return 1;
    std::printf("\nEverything is stopped.\n");
    return 0;
}

}  // namespace outrider::cli
