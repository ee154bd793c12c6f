// Watch and lease keepalive: messages in, lines out.
#include <algorithm>
#include <utility>

#include "control/api/operators.h"
#include "control/node/api/api_backup.h"
#include "control/node/api/api_call.h"

namespace outrider::node {

void ApiCall::write_line(std::string_view text) {
    if (client_.response_finished()) return;
    if (socket_) {
        if (text.ends_with('\n')) text.remove_suffix(1);
        write_frame(api::WebSocketKind::kText, text);
        return;
    }
    if (!client_.response_started())
        begin_response(200, http::Framing::kChunked, 0, is_grpc() ? grpc::kContentType : "application/json");
    client_.write_body({&text, 1}, false);
}

// Processes messages one at a time. The next one waits while one is in progress or the client is not reading.
// A refusal ends the call, which may destroy this object.
void ApiCall::next_message() {
    if (taking_) return;  // it is running
    taking_ = true;
    const std::shared_ptr<bool> alive = alive_;
    while (stream_ && !waiting() && !client_.blocked() && !client_.response_finished()) {
        auto message = messages_.next(encoding_);
        if (!message) {
            fail_stream({api::Code::kInvalidArgument, message.error()});
            break;
        }
        if (!*message) break;
        take_message(**message);
        if (!*alive) return;
    }
    if (!*alive) return;
    taking_ = false;
    if (!stream_ || client_.response_finished()) return;
    server_.reserve(std::exchange(reserved_bytes_, messages_.pending()),
                    messages_.pending());  // it only shrinks here
    const bool busy = waiting() || client_.blocked();
    if (!input_ended_) busy ? client_.pause_request() : client_.resume_request();
    if (input_ended_ && !busy && is_grpc() && messages_.pending() != 0)
        return fail_stream({api::Code::kInvalidArgument, "the stream ended within a message"});
    // A watch continues after its client has finished sending.
    if (input_ended_ && !busy && call_ == api::Call::kLeaseKeepAlive) end_stream();
}

void ApiCall::take_message(std::string_view message) {
    auto parsed = api::parse_request(call_, message, encoding_);
    if (const auto* reply = std::get_if<api::HttpResponse>(&parsed)) return end_stream(*reply);
    api::Request& request = std::get<api::Request>(parsed);
    if (!allowed(request)) return fail_stream(api::kPermissionDenied);
    if (const auto* keep = std::get_if<api::LeaseKeepAlive>(&request)) {
        lease_ = keep->id;
        server_.node().ask_lease(*this, keep->id, true);
    } else if (const auto* create = std::get_if<api::WatchCreate>(&request)) {
        take_watch(*create);
    } else if (const auto* cancel = std::get_if<api::WatchCancel>(&request)) {
        cancel_watch(cancel->watch_id);
    } else if (std::holds_alternative<api::WatchProgress>(request)) {
        tell_progress();
    }
}

void ApiCall::stop() {
    if (client_.response_finished()) return;
    // etcd's gRPC clients try another node after UNAVAILABLE. After OK they abandon their watches.
    candidate_ || is_grpc() ? on_refused(api::kStopped) : end_stream();
}

void ApiCall::end_stream(const api::HttpResponse& last) {
    drop_watches();
    const bool cut = std::exchange(backup_, nullptr) != nullptr;
    server_.node().forget(*this);
    if (client_.response_finished()) return;
    const bool failed = last.code != api::Code::kOk;
    if (is_grpc() || (failed && !client_.response_started())) return send(last);
    if (failed) write_line(last.body + "\n");
    if (socket_) return close_websocket(api::kWebSocketNormal);
    // A truncated backup must not look complete.
    if (cut) return client_.abort();
    if (!client_.response_started()) write_line({});
    stream_ = false;
    client_.finish();
}

// Closes the call now, because a watch without events would never notice that its client has gone.
void ApiCall::on_client_ended() {
    const bool rests = stream_ && (call_ == api::Call::kWatch || call_ == api::Call::kObserve);
    if (!rests && !candidate_) return;
    withdraw();
    drop_watches();
    client_.abort();
}

// ---- watches ----------------------------------------------------------------------------------------------

void ApiCall::take_watch(const api::WatchCreate& create) {
    const store::Revision revision = server_.node().store().revision();
    if (create.request.empty()) {
        write_line(responder().watch_refused(revision, api::kWatchRangeEmpty));
        return;
    }
    if (create.watch_id != 0 && watches_.contains(create.watch_id)) {
        write_line(responder().watch_refused(revision, api::kWatchIdDuplicate));
        return;
    }
    if (watches_.size() >= kStreamWatchesMax) {
        write_line(responder().watch_refused(revision, api::kWatchesTooMany));
        return;
    }
    std::int64_t id = create.watch_id;
    if (id == 0) {
        while (watches_.contains(next_watch_id_))
            ++next_watch_id_;
        id = next_watch_id_++;
    }
    const auto added = server_.add_watch(*this, id, create.request);
    if (!added) {
        write_line(responder().watch_refused(revision, api::kTooManyRequests.text));
        return;
    }
    watches_[id] = *added;
    write_line(responder().watch_created(revision, id));
}

void ApiCall::cancel_watch(std::int64_t watch_id) {
    const auto it = watches_.find(watch_id);
    if (it == watches_.end()) return;
    server_.remove_watch(it->second);
    watches_.erase(it);
    write_line(responder().watch_cancelled(server_.node().store().revision(), watch_id));
    told_progress(watch_id);
}

// Each watch reports when it has delivered everything; then one notice covers all of them. Requests that
// arrive meanwhile share that notice, because each would cost a pass over all watches.
void ApiCall::tell_progress() {
    if (!progress_owed_.empty()) return;
    for (const auto& [watch_id, id] : watches_)
        await_progress(watch_id, id);
    if (progress_owed_.empty()) write_line(responder().watch_progress(server_.node().store().revision()));
}

void ApiCall::await_progress(std::int64_t watch_id, store::WatchId id) {
    progress_owed_.insert(watch_id);
    server_.node().watches().request_progress(id);
    server_.node().schedule_turn();
}

// Returns false if no progress request waits for this watch.
bool ApiCall::told_progress(std::int64_t watch_id) {
    if (progress_owed_.erase(watch_id) == 0) return false;
    if (!progress_owed_.empty()) return true;
    // The notice speaks for every watch at this moment. A watch may have fallen behind since its report, or
    // may be newer than the request.
    for (const auto& [other, id] : watches_) {
        if (!server_.node().watches().synced(id)) await_progress(other, id);
    }
    if (progress_owed_.empty()) write_line(responder().watch_progress(server_.node().store().revision()));
    return true;
}

void ApiCall::on_batch(std::int64_t watch_id, store::WatchId, const store::WatchBatch& batch) {
    using Kind = store::WatchBatch::Kind;
    if (batch.kind == Kind::kNothing) return;
    if (candidate_) {
        on_another_gone();
        return;
    }
    if (call_ == api::Call::kObserve) {
        if (batch.kind == Kind::kCancelled) watches_.clear();  // compacted: start a new watch
        observe_leader();
        return;
    }
    if (batch.kind == Kind::kProgress && told_progress(watch_id)) return;
    write_line(server_.batch_text(watch_id, batch, encoding_));
    if (batch.kind != Kind::kCancelled) return;
    watches_.erase(watch_id);
    told_progress(watch_id);
}

void ApiCall::on_response_drained() {
    if (backup_ != nullptr) {
        send_backup();
        return;
    }
    for (const store::WatchId id : std::exchange(stalled_, {}))
        server_.node().watches().wake(id);
    server_.node().schedule_turn();
    if (stream_) next_message();
}

void ApiCall::drop_watches() {
    for (const auto& [watch_id, id] : watches_)
        server_.remove_watch(id);
    watches_.clear();
    progress_owed_.clear();
    stalled_.clear();
}

}  // namespace outrider::node
