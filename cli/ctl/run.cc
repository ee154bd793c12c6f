#include "cli/ctl/run.h"

#include <algorithm>
#include <cctype>
#include <charconv>
#include <csignal>
#include <cstdio>

#include <fmt/format.h>

#include "base/log.h"
#include "base/printable.h"
#include "base/terminal.h"

namespace outrider::cli {
namespace {

client::ClientOptions client_options(const CtlOptions& options) {
    client::ClientOptions out;
    out.endpoints = options.endpoint_list();
    const CtlOptions::Credentials credentials = options.credentials();
    out.tls = credentials.tls;
    out.token_field = credentials.token_field;
    out.call_timeout = options.timeout_value();
    // Limit each attempt, so that an unresponsive member leaves time to try another one.
    out.attempt_timeout = std::min(out.attempt_timeout, out.call_timeout / 3);
    out.connect_timeout = std::min(out.connect_timeout, out.call_timeout / 3);
    return out;
}

// The text of this error is fixed by etcd's API, and does not say what is too large. So ctl appends the
// limits.
const std::string kTooLarge = "etcdserver: request is too large";
constexpr const char* kLimits = " (Outrider's limits are 16 KiB per key and 1.5 MiB per request)";

constexpr Duration kCloseTimeout = std::chrono::seconds(1);

}  // namespace

CtlRun::CtlRun(const CtlOptions& options)
    : options_(options), client_(std::make_unique<client::Client>(loop_, client_options(options))) {}

int CtlRun::run(const std::function<void()>& begin) {
    std::signal(SIGPIPE, SIG_IGN);
    loop_.post(begin);
    loop_.run();
    return exit_code_;
}

void CtlRun::finish(int code) {
    if (finished_) return;
    finished_ = true;
    exit_code_ = code;

    if (!client_->has_session()) {
        loop_.stop();
        return;
    }
    // Close the session, which would otherwise stay on the server for an hour. Wait only briefly, because the
    // command's result is already known.
    client_->close_session([this] { loop_.stop(); });
    loop_.after(kCloseTimeout, [this] { loop_.stop(); });
}

void CtlRun::open_session(std::function<void(bool in_session)> done) {
    if (client().has_session()) {
        done(true);
        return;
    }

    using Reply = client::Reply<v3::SessionOpenResponse>;
    client().call(v3::SessionOpenRequest(), call_options(),
                  [this, done = std::move(done)](const Reply& reply) {
                      if (reply.outcome == client::Outcome::kUnavailable || reply.secret_refused) {
                          fail(reason_of(reply));
                          return;
                      }
                      if (reply.ok()) client().adopt_session(reply.body.session());
                      done(reply.ok());
                  });
}

int ctl_failed(const std::string& reason, int code) {
    flush_log();  // the error comes last
    print_escaped_lines(stderr, "outrider ctl: " + reason);
    return code;
}

void CtlRun::fail(const std::string& reason) {
    if (finished_) return;
    finish(ctl_failed(reason));
}

std::string CtlRun::reason_of(client::Outcome outcome, int code, const std::string& endpoint,
                              const std::string& reason) {
    // The server's text must not add lines to the message.
    const std::string shown = printable(reason);
    switch (outcome) {
        case client::Outcome::kUnknown:
            return "the outcome is unknown; the change may have taken effect: " + shown;
        case client::Outcome::kUnavailable:
            return (endpoint.empty() ? "no endpoint responded: " : "no endpoint could serve the request: ") +
                   shown;
        case client::Outcome::kRefused:
            // An error without a code did not come from the control plane, so name its source.
            if (code == 0) return endpoint + ": " + shown;
            if (reason == kTooLarge) return reason + kLimits;
            break;
        case client::Outcome::kOk:
            break;
    }
    return shown;
}

client::CallOptions CtlRun::call_options() const {
    return {.timeout = options_.timeout_value(), .lane = client::Lane::kMain};
}

void CtlRun::print(std::string_view text) {
    if (finished_) return;
    if (!print_data(text)) fail("cannot write to standard output");
}

void run_when_parsed(CLI::App& command, const CtlOptionsPtr& options, std::function<void(CtlRun&)> begin) {
    command.callback([options, begin = std::move(begin)] {
        CtlRun run(*options);
        *options->exit_code = run.run([&] { begin(run); });
    });
}

std::string printable(std::string_view bytes) {
    return printable_text(bytes);
}

std::string hex_id(std::uint64_t id) {
    return fmt::format("0x{:016x}", id);
}

std::optional<std::uint64_t> parse_id(std::string_view text) {
    const bool hex = text.size() > 2 && text.substr(0, 2) == "0x";
    if (hex) text.remove_prefix(2);
    std::uint64_t id = 0;
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), id, hex ? 16 : 10);
    if (error != std::errc() || end != text.data() + text.size() || text.empty()) return std::nullopt;
    return id;
}

CLI::Validator whole_number(std::int64_t minimum, const std::string& unit) {
    const auto check = [minimum, unit](const std::string& text) {
        std::int64_t number = 0;
        const char* last = text.data() + text.size();
        const auto [end, error] = std::from_chars(text.data(), last, number);
        if (error == std::errc() && end == last && number >= minimum) return std::string();
        if (unit.empty()) return fmt::format("\"{}\" is not a whole number of at least {}", text, minimum);
        return fmt::format("\"{}\" is not a valid number of {}; expected at least {}, without a unit", text,
                           unit, minimum);
    };
    return CLI::Validator(check, "");
}

std::string check_id(const std::string& text) {
    return parse_id(text)
               ? ""
               : "\"" + text + "\" is not a valid ID; use decimal, or hexadecimal with a 0x prefix";
}

}  // namespace outrider::cli
