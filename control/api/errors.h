// The one place where the store's refusals get their gRPC code, their HTTP status and their text: etcd's, to the letter, so
// that clients that match them work.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/http/grpc.h"
#include "base/units.h"
#include "control/store/types.h"

namespace outrider::api {

using Code = grpc::Code;

// How the messages of a call are written: as by etcd's JSON gateway, or as protobuf behind gRPC's prefix.
enum class Encoding : std::uint8_t { kJson, kGrpc };

struct Answer {
    int status = 200;  // of HTTP
    std::string_view content_type = "application/json";
    std::string body;
    // For a refusal, gRPC sends these two instead of the body.
    Code code = Code::kOk;
    std::string error{};
};

struct Problem {
    Code code;
    std::string_view text;
};

// The problem for a status that is not kOk.
Problem problem_of(store::Status status);
Answer refuse(store::Status status);
// {"error": …, "message": …, "code": …}
Answer refuse(Code code, std::string_view text);
// kNoSpace: its `message` goes on, with the limit and what makes room. The cluster itself compacts what was deleted.
Answer refuse_without_space(Bytes store_max);
int http_status(Code code);

// The node's own refusals, with etcd's texts.
inline constexpr Problem kNoSpace{Code::kResourceExhausted, "etcdserver: mvcc: database space exceeded"};
// Clients with credentials in their configuration take this for "go on without".
inline constexpr Problem kAuthNotEnabled{Code::kFailedPrecondition,
                                         "etcdserver: authentication is not enabled"};
inline constexpr Problem kNotLeader{Code::kUnknown, "election: not leader"};
inline constexpr Problem kNobodyLeads{Code::kUnknown, "election: no leader"};
inline constexpr Problem kMemberNotFound{Code::kNotFound, "etcdserver: member not found"};
inline constexpr Problem kMemberUrlsInvalid{Code::kInvalidArgument,
                                            "etcdserver: given member URLs are invalid"};
inline constexpr Problem kLearnerNotReady{
    Code::kFailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader"};
inline constexpr Problem kUnhealthy{Code::kUnavailable, "etcdserver: unhealthy cluster"};
inline constexpr Problem kNoLeader{Code::kUnavailable, "etcdserver: no leader"};
inline constexpr Problem kLeaderChanged{Code::kUnavailable, "etcdserver: leader changed"};
inline constexpr Problem kTimeout{Code::kUnavailable, "etcdserver: request timed out"};
inline constexpr Problem kTooManyRequests{Code::kResourceExhausted, "etcdserver: too many requests"};
inline constexpr Problem kAnotherCall{
    Code::kFailedPrecondition,
    "the session's command with this sequence was another call: this one took no effect now"};
inline constexpr Problem kStopped{Code::kUnavailable, "etcdserver: server stopped"};
inline Answer refuse(const Problem& problem) {
    return refuse(problem.code, problem.text);
}

}  // namespace outrider::api
