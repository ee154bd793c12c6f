// outrider ledger is the service that the demo and the integration tests put behind the sidecar.
//
//   * Output: stdout gets one line, "listening on http://IP:PORT", once the ledger serves. stderr gets a line
//     for each request unless --quiet.
//   * --journal FILE: each executed transfer is appended as "REFERENCE ID FROM TO AMOUNT" before its response
//     is sent; a missing REFERENCE is "-". The file survives a kill -9 of this process, but not a machine
//     crash: nothing is synced. The file shows how often a transfer took effect. The ledger itself reads the
//     file only with --shared.
//   * --shared: several ledgers share one journal, and each ledger applies what the others have appended.
//     Each line then ends with the fencing token of its request. A write is refused if the journal already
//     contains a higher token, because the write's sender is then no longer the leader.
//   * SIGTERM, SIGINT: the ledger stops accepting, drains, and exits with 0. A second signal, or
//     --drain-timeout, ends it at once.
//   * Exit codes: 0 clean, 1 cannot start (reason on stderr), 2 usage.
#include "cli/demo/ledger/ledger_command.h"

#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <fstream>
#include <iostream>
#include <memory>
#include <string>

#include <CLI/CLI.hpp>
#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/address.h"
#include "base/log.h"
#include "base/units.h"
#include "cli/demo/ledger/ledger_server.h"

namespace outrider::demo {
namespace {

struct Options {
    std::string listen = "127.0.0.1:3000";
    std::uint32_t accounts = 100;
    std::int64_t initial = 100'000;
    std::string latency = "0s";
    std::string drain_timeout = "10s";
    double fail_percent = 0;
    std::string journal;
    bool shared = false;
    bool quiet = false;
};

// Records every transfer that took effect. Each line is one write(2) in append mode, so the kernel has the
// whole line when the call returns.
class Journal {
  public:
    bool open(const std::string& path) {
        file_ = ::open(path.c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
        lines_.open(path);
        return file_ >= 0 && lines_.is_open();
    }

    // Locks the journal, and applies what other ledgers have appended. Returns the lock. Returns null instead
    // if the fencing token `token` is 0, or if the journal contains a higher token.
    std::shared_ptr<void> lock(std::uint64_t token, Ledger& ledger) {
        while (::flock(file_, LOCK_EX) != 0 && errno == EINTR) {
        }
        std::shared_ptr<void> locked(this, [](Journal* journal) { ::flock(journal->file_, LOCK_UN); });

        std::string reference;
        Transfer read;
        lines_.clear();  // resets the previous EOF
        while (lines_ >> reference >> read.id.value >> read.from.value >> read.to.value >>
               read.amount.value >> highest_token_) {
            if (read.id > ledger.last_transfer()) ledger.transfer(read.from, read.to, read.amount);
            applied_token_ = highest_token_;
        }
        if (token < highest_token_ || token == 0) return nullptr;
        highest_token_ = token;
        return locked;
    }

    // Returns the fencing token of the last transfer that the ledger has applied, or 0 without --shared.
    std::uint64_t applied_token() const { return applied_token_; }

    void append(std::string_view reference, const Transfer& transfer) {
        if (file_ < 0) return;
        applied_token_ = highest_token_;
        const std::string line =
            std::string(reference.empty() ? "-" : reference) + " " + std::to_string(transfer.id.value) + " " +
            std::to_string(transfer.from.value) + " " + std::to_string(transfer.to.value) + " " +
            std::to_string(transfer.amount.value) +
            (highest_token_ != 0 ? " " + std::to_string(highest_token_) : "") + "\n";
        if (::write(file_, line.data(), line.size()) == static_cast<ssize_t>(line.size())) return;
        log_error("cannot write to the journal; exiting before the next transfer");
        std::_Exit(1);
    }

  private:
    int file_ = -1;  // never closed
    std::ifstream lines_;
    std::uint64_t highest_token_ = 0;  // 0 without --shared
    std::uint64_t applied_token_ = 0;
};

// Accepts "127.0.0.1:3000", "[::1]:3000" and "unix:/run/app.sock".
Result<uv::SocketAddress> parse_listen(const std::string& text) {
    if (text.starts_with("unix:")) return uv::SocketAddress::parse(text, 0);
    const Error wrong{"'" + text + "' is not an address to listen on, such as 127.0.0.1:3000 or [::1]:3000"};
    const auto split = split_host_port(text);
    if (!split) return wrong;
    auto address = uv::SocketAddress::parse(split->host, split->port);
    return address ? std::move(address) : Result<uv::SocketAddress>(wrong);
}

std::string check_duration(const std::string& text) {
    return error_message(parse_duration(text));
}

void describe(CLI::App& app, Options& options) {
    app.add_option("--listen", options.listen,
                   "Address to listen on, host:port or unix:/path; port 0 picks a free port")
        ->capture_default_str();
    app.add_option("--accounts", options.accounts, "Number of accounts, with IDs 1 to N")
        ->check(CLI::Range(1u, Ledger::kAccountsMax))
        ->capture_default_str();
    app.add_option("--initial", options.initial, "Initial balance of each account, in cents")
        ->check(CLI::Range(std::int64_t{0}, Ledger::kInitialMax.value))
        ->capture_default_str();
    app.add_option("--latency", options.latency,
                   "Delay between executing a request and responding, such as 20ms")
        ->check(check_duration)
        ->capture_default_str();
    app.add_option("--drain-timeout", options.drain_timeout,
                   "How long to wait for in-flight requests after a signal")
        ->check(check_duration)
        ->capture_default_str();
    app.add_option("--fail-percent", options.fail_percent, "Percentage of requests that get 503")
        ->check(CLI::Range(0.0, 100.0))
        ->capture_default_str();
    app.add_option("--journal", options.journal, "Append each executed transfer to this file");
    app.add_flag(
           "--shared", options.shared,
           "Share the journal with other ledgers: apply their transfers, and reject outdated fencing tokens")
        ->needs("--journal");
    app.add_flag("--quiet", options.quiet, "Do not log requests");
}

int serve(const Options& options) {
    const auto address = parse_listen(options.listen);
    if (!address) {
        std::cerr << "outrider ledger: " << address.error() << "\n";
        return 2;
    }

    init_log();
    // A write to a disconnected client must fail only that connection.
    std::signal(SIGPIPE, SIG_IGN);
    Ledger ledger(options.accounts, {options.initial});
    Journal journal;
    if (!options.journal.empty() && !journal.open(options.journal)) {
        std::cerr << "outrider ledger: cannot open the journal " << options.journal << "\n";
        return 1;
    }

    LedgerApi::TakeLock take_lock;
    if (options.shared) take_lock = [&](std::uint64_t token) { return journal.lock(token, ledger); };
    LedgerApi api(
        ledger,
        [&journal](std::string_view reference, const Transfer& transfer) {
            journal.append(reference, transfer);
        },
        take_lock);
    api.controls().latency_ms = static_cast<std::uint32_t>(
        std::min<std::int64_t>(millis_of(*parse_duration(options.latency)), LedgerApi::kLatencyMax));
    api.controls().fail_percent = options.fail_percent;

    uv::Loop loop;
    const auto applied = [&] {
        return journal.applied_token() == 0 ? std::string()
                                            : std::to_string(journal.applied_token()) + "." +
                                                  std::to_string(ledger.last_transfer().value);
    };
    LedgerServer server(loop, api, {.log_requests = !options.quiet, .applied = applied}, uv::random_seed());
    const auto listening = server.listen(*address);
    if (!listening) {
        std::cerr << "outrider ledger: " << listening.error() << "\n";
        return 1;
    }

    const uv::SocketAddress at = server.address();
    bool draining = false;
    const uv::Signals signals(loop, {SIGTERM, SIGINT}, [&](int) {
        if (draining) {
            server.kill();
            return;
        }
        draining = true;
        server.drain([&] { loop.stop(); });
        loop.after(*parse_duration(options.drain_timeout), [&] { server.kill(); });
    });
    std::cout << "listening on " << (at.is_unix() ? "" : "http://") << at.text() << std::endl;
    loop.run();
    return 0;
}

}  // namespace

void add_ledger(CLI::App& app, int& code) {
    auto* ledger = app.add_subcommand(
        "ledger", "Run a sample service: a small bank with accounts and transfers over HTTP");
    const auto options = std::make_shared<Options>();
    describe(*ledger, *options);
    ledger->callback([options, &code] { code = serve(*options); });
}

}  // namespace outrider::demo
