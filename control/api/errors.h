// Maps the store's errors to a gRPC code, an HTTP status and a text. The texts are exactly etcd's, because
// clients match on them.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/http/grpc.h"
#include "base/units.h"
#include "control/store/types.h"

namespace outrider::api {

using Code = grpc::Code;

// A call's messages are either JSON, as in etcd's gateway, or protobuf with gRPC's length prefix.
enum class Encoding : std::uint8_t { kJson, kGrpc };

struct HttpResponse {
    int status = 200;
    std::string_view content_type = "application/json";
    std::string body;
    // For an error, gRPC sends these two instead of the body.
    Code code = Code::kOk;
    std::string error{};
};

struct Problem {
    Code code;
    std::string_view text;
};

// `status` must not be kOk.
Problem problem_of(store::Status status);
HttpResponse refuse(store::Status status);
// The body is {"error": …, "message": …, "code": …}.
HttpResponse refuse(Code code, std::string_view text);
// Returns kNoSpace, with the limit and a remedy appended to `message`. The cluster compacts deleted keys by
// itself.
HttpResponse refuse_no_space(Bytes store_max, bool to_service = false);
// Returns kTokenMissing or kTokenWrong, with a `message` that ends with kSecretAdvice.
HttpResponse refuse_token(bool missing);
int http_status(Code code);

// The node itself raises these errors, with etcd's texts.
inline constexpr Problem kNoSpace{Code::kResourceExhausted, "etcdserver: mvcc: database space exceeded"};
// Clients that have credentials configured continue without them after this error.
inline constexpr Problem kAuthNotEnabled{Code::kFailedPrecondition,
                                         "etcdserver: authentication is not enabled"};
inline constexpr Problem kAuthFailed{Code::kInvalidArgument,
                                     "etcdserver: authentication failed, invalid user ID or password"};
// etcd's clients authenticate again after these two errors.
inline constexpr Problem kTokenMissing{Code::kInvalidArgument, "etcdserver: user name is empty"};
inline constexpr Problem kTokenWrong{Code::kUnauthenticated, "etcdserver: invalid auth token"};
inline constexpr std::string_view kSecretAdvice =
    "A sidecar takes the secret from control.secret, ctl from $OUTRIDER_CONTROL_SECRET or --secret-file, "
    "and etcd's clients as the password of any user";
inline constexpr Problem kNotLeader{Code::kUnknown, "election: not leader"};
inline constexpr Problem kElectionNoLeader{Code::kUnknown, "election: no leader"};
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
inline constexpr Problem kSequenceReused{
    Code::kFailedPrecondition,
    "the session's command with this sequence was another call: this one took no effect now"};
inline constexpr Problem kStopped{Code::kUnavailable, "etcdserver: server stopped"};
inline HttpResponse refuse(const Problem& problem) {
    return refuse(problem.code, problem.text);
}

}  // namespace outrider::api
