// Holds what all `ctl` commands share: the state of a running command, and helpers that print and parse
// values.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "cli/common/table.h"
#include "cli/ctl/ctl.h"
#include "control/client/client.h"

namespace outrider::cli {

namespace v3 = outrider::control::v3;

// Owns the event loop and the control plane's client for one command. The command is a chain of callbacks on
// that loop, and the last callback calls finish() or fail().
class CtlRun {
  public:
    // Copies the options. Throws CLI::ValidationError if their certificates or secret are unusable.
    explicit CtlRun(const CtlOptions& options);

    // Calls `begin` from the loop, and blocks until the run has finished. Returns the exit code.
    int run(const std::function<void()>& begin);

    // Closes the session, if one is open, and stops the loop. Only the first call counts.
    void finish(int code = 0);

    // Prints the reason on stderr, and finishes with the exit code 1. Does nothing after finish().
    void fail(const std::string& reason);

    // Makes a call, and passes the response to `done`. A failed call ends the run with the reason. If the
    // cluster has sessions, a write takes effect once, however often it is sent.
    template <typename Request>
    void execute(const Request& request,
                 std::function<void(const typename client::Rpc<Request>::Response&)> done) {
        if constexpr (client::kTakesSession<Request> &&
                      client::Rpc<Request>::kEffect == client::Effect::kOnce) {
            open_session([this, request, done = std::move(done)](bool in_session) {
                call(request, in_session, done);
            });
        } else {
            call(request, /*in_session=*/false, std::move(done));
        }
    }

    // Makes a call like execute(), prints the result, and finishes. `text_of` turns the response into text
    // for the user. With --json, the response itself is printed.
    template <typename Request, typename TextOf>
    void show(const Request& request, TextOf text_of) {
        execute(request, [this, text_of](const typename client::Rpc<Request>::Response& response) {
            print(json() ? client::to_json(response) + "\n" : text_of(response));
            finish();
        });
    }

    // Returns the message for a failed reply. The message says so if a write may have taken effect.
    template <typename Response>
    static std::string reason_of(const client::Reply<Response>& reply) {
        return reason_of(reply.outcome, reply.code, reply.endpoint, reply.reason);
    }
    static std::string reason_of(client::Outcome outcome, int code, const std::string& endpoint,
                                 const std::string& reason);

    client::Client& client() { return *client_; }
    uv::Loop& loop() { return loop_; }
    const CtlOptions& options() const { return options_; }
    bool json() const { return options_.json; }

    // Returns the options for a call that may take the whole --timeout.
    client::CallOptions call_options() const;

    // Writes to stdout and flushes. A failed write fails the run. Prints nothing after finish().
    void print(std::string_view text);

  private:
    template <typename Request>
    void call(const Request& request, bool in_session,
              std::function<void(const typename client::Rpc<Request>::Response&)> done) {
        using Response = typename client::Rpc<Request>::Response;
        client::CallOptions options = call_options();
        options.once = in_session;
        client().call(request, options, [this, done = std::move(done)](const client::Reply<Response>& reply) {
            if (reply.ok()) {
                done(reply.body);
            } else {
                fail(reason_of(reply));
            }
        });
    }

    // Opens the client's session, so that a write can be retried when a leader dies before it responds.
    // `done` gets false when the cluster opens none: it is an etcd, a member is too old, or its store is
    // full. The write then goes without a session, because a full store must still allow deletes.
    void open_session(std::function<void(bool in_session)> done);

    CtlOptions options_;
    uv::Loop loop_;
    std::unique_ptr<client::Client> client_;
    bool finished_ = false;
    int exit_code_ = 0;
};

// Once `command` is parsed, calls `begin` in a run of its own, and sets the exit code.
void run_when_parsed(CLI::App& command, const CtlOptionsPtr& options, std::function<void(CtlRun&)> begin);

// Formats a key or a value for display; bytes that are not printable UTF-8 become \xNN.
std::string printable(std::string_view bytes);

// Formats a member or lease id as 0x and 16 hexadecimal digits.
std::string hex_id(std::uint64_t id);

// Parses an id in hexadecimal with 0x, or in decimal as in the API's JSON. Returns nullopt for other text.
std::optional<std::uint64_t> parse_id(std::string_view text);

// Checks an option for CLI11. Returns "" if parse_id() accepts the text, and otherwise a message.
std::string check_id(const std::string& text);

// Returns a CLI11 check for whole numbers from `minimum` up. The message names `unit`, such as "seconds".
CLI::Validator whole_number(std::int64_t minimum, const std::string& unit = {});

}  // namespace outrider::cli
