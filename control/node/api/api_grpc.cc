// Implements the gRPC-only parts: status trailers, calls that require a leader, and MoveLeader.
#include "control/node/api/api_call.h"

namespace outrider::node {
namespace {

// A stream that requires a leader ends when two polls in a row find none, so an ordinary election does not
// end it.
constexpr Duration kLeaderLookEvery = std::chrono::seconds(1);
constexpr unsigned kLeaderLooksMax = 2;

constexpr Duration kMoveLookEvery = std::chrono::milliseconds(20);
constexpr unsigned kMoveLooksMax = 250;

constexpr api::Problem kNodeDoesNotLead{api::Code::kFailedPrecondition, "etcdserver: not leader"};
constexpr api::Problem kBadTransferee{api::Code::kFailedPrecondition, "etcdserver: bad leader transferee"};

}  // namespace

void ApiCall::send_grpc(const api::HttpResponse& reply) {
    if (reply.code == api::Code::kOk) write_line(reply.body);
    const std::string message = grpc::percent_encoded(reply.error);
    const http::Field status[] = {{"grpc-status", grpc::code_text(reply.code)}, {"grpc-message", message}};
    counts_as_ = reply.status;
    if (client_.response_started()) return client_.finish(status);
    // Trailers-Only: the head ends the stream.
    client_.start_response(200, "OK", http::Framing::kNone, 0, message.size() + 128,
                           [&](http::HeadWriter& out) {
                               out.field("Content-Type", grpc::kContentType);
                               for (const http::Field& field : status)
                                   out.field(field.name, field.value);
                           });
    client_.finish();
}

// etcd's clients send `hasleader` so that they do not wait at a node that is cut off. False: the call was
// refused.
bool ApiCall::require_leader() {
    if (client_.request().value_of("hasleader") != "true") return true;
    // A watch reconnects just when its node stops and hands over leadership. etcd's clients abandon a refused
    // watch.
    if (call_ != api::Call::kWatch && !server_.node().has_leader()) {
        refuse(api::kNoLeader);
        return false;
    }
    if (stream_) server_.loop().schedule(*this, kLeaderLookEvery);
    return true;
}

void ApiCall::look_for_leader() {
    looks_ = server_.node().has_leader() ? 0 : looks_ + 1;
    if (looks_ == kLeaderLooksMax) return fail_stream(api::kNoLeader);
    server_.loop().schedule(*this, kLeaderLookEvery);
}

void ApiCall::begin_move() {
    Node& node = server_.node();
    const raft::NodeId target{std::get<api::MoveLeader>(*request_).id};
    if (!node.leads()) return refuse(kNodeDoesNotLead);
    if (!node.members().voter(target)) return refuse(kBadTransferee);
    if (target != node.identity().node) node.transfer_to(target);
    look_at_move();
}

void ApiCall::look_at_move() {
    if (server_.node().core().leader().value == std::get<api::MoveLeader>(*request_).id)
        return send(responder().empty());
    if (++looks_ == kMoveLooksMax) return refuse(api::kTimeout);
    server_.loop().schedule(*this, kMoveLookEvery);
}

void ApiCall::on_timeout(Instant) {
    if (client_.response_finished()) return;
    const uv::Loop::Event event(server_.loop());
    call_ == api::Call::kMoveLeader ? look_at_move() : look_for_leader();
}

}  // namespace outrider::node
