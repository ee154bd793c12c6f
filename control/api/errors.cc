#include "control/api/errors.h"

#include <nlohmann/json.hpp>

#include "base/check.h"

namespace outrider::api {

Problem problem_of(store::Status status) {
    using store::Status;
    switch (status) {
        case Status::kOk:
            break;
        case Status::kEmptyKey:
            return {Code::kInvalidArgument, "etcdserver: key is not provided"};
        case Status::kKeyNotFound:
            return {Code::kInvalidArgument, "etcdserver: key not found"};
        case Status::kValueProvided:
            return {Code::kInvalidArgument, "etcdserver: value is provided"};
        case Status::kLeaseProvided:
            return {Code::kInvalidArgument, "etcdserver: lease is provided"};
        case Status::kTooManyOps:
            return {Code::kInvalidArgument, "etcdserver: too many operations in txn request"};
        case Status::kDuplicateKey:
            return {Code::kInvalidArgument, "etcdserver: duplicate key given in txn request"};
        case Status::kCompacted:
            return {Code::kOutOfRange, "etcdserver: mvcc: required revision has been compacted"};
        case Status::kFutureRevision:
            return {Code::kOutOfRange, "etcdserver: mvcc: required revision is a future revision"};
        case Status::kNoSpace:
            return kNoSpace;
        case Status::kLeaseNotFound:
            return {Code::kNotFound, "etcdserver: requested lease not found"};
        case Status::kLeaseExists:
            return {Code::kFailedPrecondition, "etcdserver: lease already exists"};
        case Status::kLeaseTtlTooLarge:
            return {Code::kOutOfRange, "etcdserver: too large lease TTL"};
        case Status::kRequestTooLarge:
            return {Code::kInvalidArgument, "etcdserver: request is too large"};
        // The remaining statuses have no counterpart in etcd.
        case Status::kResponseTooLarge:
            return {Code::kResourceExhausted,
                    "the response is too large: request less data with limit, keys_only or a smaller range"};
        case Status::kTooDeep:
            return {Code::kInvalidArgument, "transactions are nested too deep"};
        case Status::kSessionUnknown:
            return {Code::kNotFound,
                    "the session is not open, or was idle for too long: the command took no effect now"};
        case Status::kSessionStale:
            return {Code::kFailedPrecondition,
                    "a later command of the session has been applied: this one took no effect now"};
        case Status::kSessionsFull:
            return {Code::kResourceExhausted,
                    "too many sessions are open: close some, or wait until idle ones end"};
        case Status::kSessionResponseGone:
            return {Code::kFailedPrecondition,
                    "the command took effect when it was first sent; its answer was too large to be kept"};
    }
    require(false, "problem_of() needs a status other than kOk");
    return {Code::kInternal, ""};
}

int http_status(Code code) {
    // For these two codes, etcd's HTTP gateway differs from the usual mapping of gRPC codes to HTTP statuses.
    if (code == Code::kFailedPrecondition) return 412;
    if (code == Code::kUnimplemented) return 501;
    return grpc::status_for(code);
}

namespace {

HttpResponse refusal(Code code, std::string_view error, std::string_view message) {
    HttpResponse response;
    response.status = http_status(code);
    response.code = code;
    response.error = error;
    const nlohmann::ordered_json body = {
        {"error", error}, {"message", message}, {"code", static_cast<int>(code)}};
    response.body =
        body.dump(-1, ' ', /*ensure_ascii=*/false, nlohmann::ordered_json::error_handler_t::replace);
    return response;
}

}  // namespace

HttpResponse refuse(Code code, std::string_view text) {
    return refusal(code, text, text);
}

HttpResponse refuse_no_space(Bytes store_max, bool to_service) {
    return refusal(kNoSpace.code, kNoSpace.text,
                   std::string(kNoSpace.text) + ": control.max_store is " + to_string(store_max) +
                       (to_service ? ", of which each service has a share for keys and one for leases" : "") +
                       ". Delete keys to free space");
}

HttpResponse refuse_token(bool missing) {
    const Problem& problem = missing ? kTokenMissing : kTokenWrong;
    std::string message =
        missing ? "the control plane's secret is missing. " : "the control plane's secret is wrong. ";
    message +=
        "Sidecars read the secret from control.secret, ctl from $OUTRIDER_CONTROL_SECRET or --secret-file, "
        "and etcd clients send it as the password of any user";
    return refusal(problem.code, problem.text, message);
}

HttpResponse refuse(store::Status status) {
    return refuse(problem_of(status));
}

}  // namespace outrider::api
