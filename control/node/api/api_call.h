// The base classes of the API's handlers. Each request gets one handler (handlers.h) and one Transport.
//
//   ApiCall          checks access, accounts for memory, and ends the response
//     BufferedCall   has one request message: unary calls, membership, elections, backups
//     StreamCall     has a sequence of request messages: watches, keepalives (api_streams.cc)
//
// Invariants
//   * A call is active until its response ends or its client goes. release() then runs exactly once, and no
//     callback of the node follows.
//   * respond(), refuse(), end_stream() and abort() may destroy the call. So may every request to the node,
//     which can refuse at once. Code that continues afterwards checks an ActiveFlag first.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/http/server_stream.h"
#include "base/member_timer.h"
#include "control/api/requests.h"
#include "control/api/responses.h"
#include "control/api/session.h"
#include "control/node/api/api_server.h"
#include "control/node/api/transport.h"
#include "control/node/request.h"

namespace outrider::node {

inline constexpr std::string_view kPlainText = "text/plain; charset=utf-8";

struct CallSetup {
    ApiServer& server;
    http::ServerStream& client;
    std::unique_ptr<Transport> transport;
    api::Call call{};
};

class ApiCall : public http::RequestHandler, public Request {
  public:
    explicit ApiCall(CallSetup setup);

    // Ends a call that is registered with ApiServer::add_stream(), because the server is stopping.
    virtual void stop();

  protected:
    // Outlives the call, and becomes false when the call ends.
    using ActiveFlag = std::shared_ptr<const bool>;
    ActiveFlag active_flag() const { return active_; }
    bool active() const { return *active_; }
    // Drops what the handler holds at the node, such as watches.
    virtual void release() {}

    Node& node() const { return server_.node(); }
    api::Responder responder() const { return server_.responder(transport_->encoding()); }
    bool is_grpc() const { return transport_->encoding() == api::Encoding::kGrpc; }

    // Checks the token, session and leader headers, and asks for the body. Returns false after a refusal.
    bool accept_head();
    // etcd's clients send `hasleader` so that they do not wait at a node that is cut off. JSON clients
    // use the name that etcd's gateway expects.
    bool requires_leader() const {
        return client_.request().value_of("hasleader") == "true" ||
               client_.request().value_of("Grpc-Metadata-Hasleader") == "true";
    }
    // Ends a stream that requires a leader once the node has lost its leader.
    void poll_leader();
    // Records that the request now holds `bytes`. Returns false if the server has no room for them.
    bool reserve(std::size_t bytes);

    // These three apply the quorum's `operators` setting (control/api/operators.h).
    bool is_operator() const;
    bool restricted() const;
    bool allowed(const api::Request& request) const;
    // Returns kOk if the command is valid and the store has room for it. It may choose a lease's id.
    store::Status admit(store::Command& command);

    void respond(const api::HttpResponse& response);
    void refuse(const api::Problem& problem);
    void write(std::string_view message);
    // `last` is a refusal, or empty.
    void end_stream(const api::HttpResponse& last = {});
    void abort();
    // The functions above begin with this. Returns false if the call had ended before.
    bool deactivate();

    void on_refused(const api::Problem& problem) override { refuse(problem); }

    ApiServer& server_;
    http::ServerStream& client_;
    const std::unique_ptr<Transport> transport_;
    const api::Call call_;
    api::SessionUse session_;

  private:
    void on_bad_request(int status, const char* reason) final;
    void on_aborted(http::AbortReason) final { deactivate(); }
    void on_closed() final;
    // A call that has neither its whole request nor any response may be ended by a full port.
    std::optional<Instant> stalled_since() const final {
        const bool waits = !client_.request_complete() && !client_.response_started();
        return waits ? std::optional(client_.began()) : std::nullopt;
    }
    void check_leader();
    bool check_token();
    bool is_service() const { return restricted() && !server_.settings().services.empty(); }
    bool admit_lease(store::LeaseGrantRequest& grant);

    const std::shared_ptr<bool> active_ = std::make_shared<bool>(true);
    const bool admitted_;  // within the bound on calls
    std::uint64_t reserved_bytes_ = 0;
    api::Shares::Charges charges_;
    MemberTimer<&ApiCall::check_leader> leader_poll_{*this};
    unsigned leaderless_polls_ = 0;
};

// Collects the body, parses it and checks the caller's access. Then it calls run().
class BufferedCall : public ApiCall {
  public:
    using ApiCall::ApiCall;

  protected:
    virtual void run() = 0;

    std::optional<api::Request> request_;  // set before run()

  private:
    void on_request() final;
    void on_request_body(std::span<const std::string_view> slices) final;
    void on_request_end(std::span<const http::Field> trailers) final;

    std::string body_;
};

}  // namespace outrider::node
