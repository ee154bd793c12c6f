// Runs one `ctl` command: has a loop, a client and an exit code, and prints the results.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "cli/ctl/ctl.h"
#include "control/client/client.h"

namespace outrider::cli {

namespace v3 = outrider::control::v3;

class CtlRun {
  public:
    explicit CtlRun(const CtlOptions& options);

    // Calls `begin`, runs the loop until finish(), and returns its code.
    int run(const std::function<void()>& begin);
    void finish(int code = 0);
    // The reason goes to stderr.
    void fail(const std::string& reason);

    // Makes a call, and passes the response to `done`. A failed call ends the run with the reason. If the
    // cluster has sessions, a write takes effect once, however often it is sent.
    template <typename Request>
    void execute(const Request& request,
                 std::function<void(const typename client::Rpc<Request>::Response&)> done) {
        if constexpr (client::kTakesSession<Request> &&
                      client::Rpc<Request>::kEffect == client::Effect::kOnce) {
            open_session([this, request, done = std::move(done)](bool once) { call(request, once, done); });
        } else {
            call(request, false, std::move(done));
        }
    }
    // Works like execute(), then prints text_of(response), or with --json the response, and finishes.
    template <typename Request, typename TextOf>
    void show(const Request& request, TextOf text_of) {
        execute(request, [this, text_of](const typename client::Rpc<Request>::Response& response) {
            print(json() ? client::to_json(response) + "\n" : text_of(response));
            finish();
        });
    }
    // Explains a failed reply to the user.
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
    client::CallOptions call_options() const;

    // Writes to stdout and flushes. The run fails if stdout has no reader.
    void print(std::string_view text);

  private:
    template <typename Request>
    void call(const Request& request, bool once,
              std::function<void(const typename client::Rpc<Request>::Response&)> done) {
        using Response = typename client::Rpc<Request>::Response;
        client::CallOptions options = call_options();
        options.once = once;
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
    void open_session(std::function<void(bool once)> done);

    CtlOptions options_;
    uv::Loop loop_;
    std::unique_ptr<client::Client> client_;
    bool finished_ = false;
    int code_ = 0;
};

// Once `command` is parsed, calls `begin` in a run of its own, and sets the exit code.
void run_when_parsed(CLI::App& command, const CtlOptionsPtr& options, std::function<void(CtlRun&)> begin);

// Aligns columns to their widest cell, with two spaces between them. The first row is the heading.
class Table {
  public:
    explicit Table(std::vector<std::string> heading) : rows_{std::move(heading)} {}
    void add(std::vector<std::string> row) { rows_.push_back(std::move(row)); }
    bool empty() const { return rows_.size() == 1; }
    std::string text() const;

  private:
    std::vector<std::vector<std::string>> rows_;
};

// Formats a key or a value for display; bytes that are not printable UTF-8 become \xNN.
std::string printable(std::string_view bytes);
// Quotes a word of a printed command, if a shell needs that.
std::string shell_word(const std::string& word);
// Formats a member or lease id as 0x and 16 hexadecimal digits.
std::string hex_id(std::uint64_t id);
// Parses that form, or decimal as in the API's JSON.
std::optional<std::uint64_t> parse_id(std::string_view text);
std::string check_id(const std::string& text);  // CLI11 check; empty if valid
// Returns a CLI11 check for whole numbers from `minimum` up.
CLI::Validator whole_number(std::int64_t minimum, const std::string& unit = {});

}  // namespace outrider::cli
