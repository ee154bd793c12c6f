// Tracks one call from its start to its callback: makes the attempts, and chooses the result to report.
//
// A call is in one of five states: finished but not yet reported, queued for a session, in backoff,
// connecting (connecting_), or in flight (pipeline_). Its single timer is set to the next timeout of that
// state.
#pragma once

#include <algorithm>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "control/client/client.h"

namespace outrider::client {

class Client::PendingCall final : public http::ClientHandler, public Timer {
  public:
    PendingCall(Client& client, CallId id, std::string path, std::string body, Effect effect,
                const CallOptions& options, Instant deadline, RawDone done);
    ~PendingCall() override;

    CallId id() const { return id_; }
    const CallOptions& options() const { return options_; }
    bool in_session() const { return effect_ == Effect::kSession; }
    std::size_t bytes() const { return path_.size() + body_.size(); }
    const EndpointSet& tried() const { return tried_; }
    RawDone take_done() { return std::move(done_); }

    // Ends the call with `reply`, without another attempt. The callback runs from the loop, so callbacks
    // never nest.
    void end_later(RawReply reply);
    void wait_for_session();
    bool awaits_session() const { return awaiting_session_; }
    // Sets the session and the sequence number for every attempt from now on.
    void set_session(const Session& session) {
        awaiting_session_ = false;
        session_ = session;
    }
    void wait_until(Instant at) { client_.loop_.timers().schedule(*this, std::min(at, deadline_)); }
    void begin_attempt(std::size_t endpoint);
    // Says whether the call waits for a connection to this endpoint.
    bool waits_for(std::size_t endpoint) const { return connecting_ && endpoint_ == endpoint; }
    // Fails the attempt because connecting failed. This also runs from the loop.
    void not_sent_later();
    void send_on(Pipeline& pipeline);

  private:
    enum class ReasonRank : std::uint8_t { kUnreached, kTimeout, kRefusal };

    // May destroy the call.
    void end_attempt(const AttemptEnd& end, std::string reason);
    void deliver(const AttemptEnd& end, std::string reason);
    void note_reason(const AttemptEnd& end, const std::string& reason, Instant now);
    bool refusal_is_final(Instant now) const;
    void end_failed();
    void cancel_request();

    void on_connected() override {}
    void on_response_head(http::ResponseHead& head) override;
    void on_response_body(std::span<const std::string_view> slices) override;
    void on_response_end(std::span<const http::Field> trailers) override;
    void on_failed(const http::ClientFailure& failure) override;
    void on_timeout(Instant now) override;
    void on_deadline();
    void on_attempt_timeout(Instant now);

    static constexpr int kLastEndpointTimeouts = 3;  // in attempt timeouts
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
    std::optional<Session> session_;
    int sessions_lost_ = 0;
    EndpointSet tried_;
    std::size_t endpoint_ = 0;
    Pipeline* pipeline_ = nullptr;  // set while in flight
    Pipeline::Id request_id_ = 0;
    std::optional<RawReply> ended_;
    int status_ = 0;
    std::string response_body_;
    Instant begun_{};  // start of the attempt
    std::string best_reason_;
    bool best_reason_is_secret_ = false;
    ReasonRank best_rank_ = ReasonRank::kUnreached;
    // Holds the latency of the last refusal after which the call continued.
    std::optional<Duration> refusal_time_;
    std::size_t refused_by_ = 0;
    int refusal_code_ = 0;
    bool too_large_ = false;
    bool awaiting_session_ = false;
    bool connecting_ = false;
    bool unsent_ = false;
    bool maybe_applied_ = false;
};

}  // namespace outrider::client
