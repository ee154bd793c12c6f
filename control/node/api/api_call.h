// Handles one client request, unary or streaming.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/http/server_stream.h"
#include "control/api/requests.h"
#include "control/api/responses.h"
#include "control/api/session.h"
#include "control/api/websocket.h"
#include "control/node/api/api_server.h"
#include "control/node/request.h"

namespace outrider::node {

// Bounds the watches of one stream, and so the work for a progress request and for the stream's end.
inline constexpr std::size_t kStreamWatchesMax = 10'000;

class ApiCall final : public http::RequestHandler, public Request, private Timer {
  public:
    ApiCall(ApiServer& server, http::ServerStream& client, bool pages_only);
    ~ApiCall() override;

    // ---- a watch stream ----
    bool may_write() const { return !client_.blocked(); }
    void on_batch(std::int64_t watch_id, store::WatchId id, const store::WatchBatch& batch);
    // Parks a watch until the slow client has read its pending output.
    void stall(store::WatchId id) { stalled_.push_back(id); }
    // Ends the stream gracefully, because the server is stopping.
    void stop();

  private:
    // http::RequestHandler
    void on_request() override;
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end(std::span<const http::Field> trailers) override;
    void on_bad_request(int status, const char* reason) override;
    void on_aborted(http::AbortReason reason) override;
    void on_closed() override;
    void on_response_drained() override;
    void on_client_ended() override;

    // Request
    void on_applied(const store::Response& response) override;
    void on_readable() override;
    void on_lease(std::int64_t seconds) override;
    void on_members(raft::Refusal refusal) override;
    void on_refused(const api::Problem& problem) override;

    bool is_grpc() const { return encoding_ == api::Encoding::kGrpc; }
    api::Responder responder() const { return server_.responder(encoding_); }
    bool take_session();
    void begin_response(int status, http::Framing body, std::uint64_t length, std::string_view content_type);
    void send(const api::HttpResponse& reply);
    void refuse(const api::Problem& problem);
    bool serve_page();
    bool ready() const { return server_.node().has_leader() && !server_.draining(); }

    // Records that the request now holds `bytes`. Returns false if that got the request refused.
    bool reserve(std::size_t bytes);

    // These handle unary calls, whose parsed request is `request_`.
    void take_body(std::span<const std::string_view> slices);
    void run();
    void begin(store::RangeRequest& range);
    void begin(store::TxnRequest& txn);
    void begin_command(store::Command command);
    void respond_without_space();
    void send_range();
    void send_time_to_live(std::int64_t seconds);
    api::Status status() const;

    // api_grpc.cc
    void send_grpc(const api::HttpResponse& reply);
    bool require_leader();
    void look_for_leader();
    void begin_move();
    void look_at_move();
    void on_timeout(Instant now) override;

    // api_operators.cc
    bool is_operator() const;
    bool restricted() const;
    bool allowed(const api::Request& request) const;
    void begin_revoke();

    // api_members.cc
    void begin_member_change();

    // api_websocket.cc
    bool begin_websocket();
    void read_websocket(std::span<const std::string_view> slices);
    void write_frame(api::WebSocketKind kind, std::string_view payload);
    void close_websocket(std::string_view code);

    // api_elections.cc
    void begin_candidacy();
    void enter();
    void on_entered(const store::Response& response);
    void on_another_gone();
    bool waits_for_another();
    void confirm_turn();
    void withdraw();
    void send_leader();
    void begin_observation();
    void observe_leader();

    // api_backup.cc
    void begin_hash();
    void begin_backup();
    void send_backup();

    // Streams.
    void write_line(std::string_view text);
    void next_message();
    void take_message(std::string_view message);
    void take_watch(const api::WatchCreate& create);
    void cancel_watch(std::int64_t watch_id);
    void tell_progress();
    void await_progress(std::int64_t watch_id, store::WatchId id);
    bool told_progress(std::int64_t watch_id);
    void fail_stream(const api::Problem& problem) { end_stream(api::refuse(problem)); }
    // `last` is a refusal, or empty.
    void end_stream(const api::HttpResponse& last = {});
    void drop_watches();

    ApiServer& server_;
    http::ServerStream& client_;
    const bool pages_only_;
    api::Call call_ = api::Call::kRange;
    api::Encoding encoding_ = api::Encoding::kJson;
    std::optional<int> counts_as_;  // gRPC always sends status 200
    unsigned looks_ = 0;            // polls that found no leader
    bool stream_ = false;
    bool input_ended_ = false;
    bool taking_ = false;  // next_message() runs
    std::uint64_t reserved_bytes_ = 0;
    std::string body_;
    api::SessionUse session_;
    std::optional<api::Request> request_;
    bool without_space_ = false;  // quota hit; perhaps a retry
    api::MessageSplitter messages_;
    std::optional<api::WebSocketReader> socket_;  // set for an open WebSocket
    std::map<std::int64_t, store::WatchId> watches_;
    std::int64_t next_watch_id_ = 0;
    // These watches must report progress before one notification covers all of them.
    std::set<std::int64_t> progress_owed_;
    std::vector<store::WatchId> stalled_;
    store::LeaseId lease_;  // of the keepalive in flight
    std::optional<std::uint64_t> added_member_;
    std::optional<api::Candidate> candidate_;  // a pending lock or campaign
    store::Revision entered_;                  // its key's create revision
    store::Revision observed_;                 // leader revision last sent
    struct Backup;
    std::unique_ptr<Backup> backup_;
    // Becomes false when the call is aborted or destroyed.
    const std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace outrider::node
