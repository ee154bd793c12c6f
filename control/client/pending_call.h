// Tracks one call from its start to its callback: makes the attempts, and chooses the result to report.
//
// Only Client uses this class. A call is in one of six states: queued for a session, waiting for a usable
// endpoint, in backoff, connecting, in flight, or ended but not yet reported.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/member_timer.h"
#include "control/client/client.h"

namespace outrider::client {

class Client::PendingCall final : public http::ClientHandler {
  public:
    // The call ends by itself at `deadline`. The client owns the call, and begins its first attempt.
    PendingCall(Client& client, CallId id, std::string path, std::string body, Effect effect,
                const CallOptions& options, Instant deadline, RawDone done);

    // Cancels the request in flight, without a callback.
    ~PendingCall();

    CallId id() const { return id_; }
    const CallOptions& options() const { return options_; }
    bool in_session() const { return effect_ == Effect::kSession; }

    // Returns what the call counts against ClientOptions::call_bytes_max.
    std::size_t bytes() const { return path_.size() + body_.size(); }

    const EndpointSet& tried() const { return tried_; }
    RawDone take_done() { return std::move(done_); }

    // Ends the call with `reply`, without another attempt. The callback runs from the loop, so callbacks
    // never nest.
    void end_later(RawReply reply);

    // Marks the call as queued, until set_session() or the deadline.
    void wait_for_session() { awaiting_session_ = true; }
    bool awaits_session() const { return awaiting_session_; }

    // Sets the session and the sequence number for every attempt from now on.
    void set_session(const Session& session) {
        awaiting_session_ = false;
        session_ = session;
    }

    // Calls Client::attempt() at this time, unless the deadline comes first.
    void back_off_until(Instant at) { client_.loop_.timers().schedule(backoff_timer_, at); }

    // Starts the timeout of an attempt at the endpoint with this index. The call then waits for a connection.
    void begin_attempt(std::size_t endpoint);

    // Says whether the call waits for a connection to this endpoint.
    bool waits_for(std::size_t endpoint) const { return connecting_ && endpoint_ == endpoint; }

    // Fails the attempt because connecting failed. The failure is handled later, from the loop.
    // `handshake` is set if a TLS handshake with a pre-shared key failed.
    void fail_attempt_later(tls::Failure handshake);

    // Writes the request to `pipeline`, which must be connected to the attempt's endpoint.
    void send_on(Pipeline& pipeline);

  private:
    // Orders the reasons for a failure from the least informative to the most informative.
    enum class ReasonRank : std::uint8_t { kUnreached, kHandshake, kTimeout, kRefusal };

    // Retries the call or ends it. The call may be destroyed when this function returns.
    void end_attempt(const AttemptEnd& end, std::string reason);

    // Ends the call with the endpoint's response or refusal, which destroys the call.
    void deliver(const AttemptEnd& end, std::string reason);
    void note_reason(const AttemptEnd& end, const std::string& reason, Instant now);
    bool tried_every_usable_endpoint() const;
    bool refusal_is_final(Instant now) const;
    // Ends the call with the most informative failure of all attempts, which destroys the call.
    void end_failed();
    void cancel_request();

    void on_connected() override {}
    void on_response_head(http::ResponseHead& head) override;
    void on_response_body(std::span<const std::string_view> slices) override;
    void on_response_end(std::span<const http::Field> trailers) override;
    void on_failed(const http::ClientFailure& failure) override;

    // These handle the timers. Each of them may destroy the call.
    void report_end();
    void on_connect_failed();
    void on_backoff_end(Instant now);
    void on_deadline();
    void on_attempt_timeout(Instant now);

    // The last untried endpoint gets this many attempt timeouts to respond.
    static constexpr int kLastEndpointTimeouts = 3;

    // Bounds the retries against a cluster that opens sessions and then does not know them.
    static constexpr int kSessionsLostMax = 3;

    Client& client_;
    const CallId id_;
    const std::string path_;
    const std::string body_;
    const Effect effect_;
    const CallOptions options_;
    const Instant deadline_;
    RawDone done_;
    std::optional<RawReply> ended_;  // set by end_later()

    std::optional<Session> session_;
    int sessions_lost_ = 0;
    EndpointSet tried_;

    // These describe the current attempt.
    std::size_t endpoint_ = 0;
    Pipeline* pipeline_ = nullptr;  // set while in flight
    Pipeline::Id request_id_ = 0;
    int status_ = 0;
    std::string response_body_;
    Instant attempt_began_{};
    tls::Failure handshake_failure_;

    // These keep the most informative failure of all attempts.
    std::string best_reason_;
    bool best_reason_names_endpoint_ = false;
    bool best_reason_is_secret_ = false;
    ReasonRank best_rank_ = ReasonRank::kUnreached;

    // These describe the latest refusal that had no effect: its latency, its endpoint and its gRPC code.
    std::optional<Duration> refusal_latency_;
    std::size_t refused_by_ = 0;
    int refusal_code_ = 0;

    bool awaiting_session_ = false;
    bool connecting_ = false;
    // True if any attempt so far may have taken effect.
    bool maybe_applied_ = false;

    MemberTimer<&PendingCall::on_deadline> deadline_timer_{*this};
    MemberTimer<&PendingCall::on_attempt_timeout> attempt_timer_{*this};
    MemberTimer<&PendingCall::on_backoff_end> backoff_timer_{*this};

    // These two have no delay. They only defer their work to the loop.
    MemberTimer<&PendingCall::report_end> report_timer_{*this};
    MemberTimer<&PendingCall::on_connect_failed> connect_failure_timer_{*this};
};

}  // namespace outrider::client
