#include "proxy/failure/outcome.h"

#include "base/grpc_code_names.h"

namespace outrider::proxy {

RequestOutcome outcome_of(const Ending& ending) {
    using enum RequestOutcome;
    // A tunnel always counts as a success, because it is normal for either side to reset it or let it time
    // out.
    if (ending.status == 101) return kSuccess;
    if (ending.error) return problem_for(*ending.error).hint.is_rejection ? kRejection : kFailure;
    if (http::is_server_error(ending.status)) return kFailure;
    if (ending.status >= 400 || ending.status == 0 || ending.client != Ending::Client::kStayed)
        return kRejection;
    // A gRPC error with a successful HTTP status means that the server does not speak gRPC.
    if (ending.code != grpc::Code::kOk) return kFailure;
    return ending.status >= 300 && ending.status != 304 ? kRedirect : kSuccess;
}

bool any_client_can_cause(const Ending& ending) {
    if (!ending.error || outcome_of(ending) != RequestOutcome::kFailure) return false;
    // Listing kLoop here does not hide a real routing loop. A looping request passes through this sidecar
    // several times. Only the last pass ends with kLoop; the earlier ones relay its 502 as an ordinary
    // upstream error, which raises an alert.
    return ending.error == Failure::kLoop || ending.error == Failure::kDeadlinePassed ||
           !http::is_server_error(problem_for(*ending.error).status);
}

bool suggests_outage(const Ending& ending) {
    if (ending.client == Ending::Client::kGaveUp) return true;
    return ending.error && outcome_of(ending) == RequestOutcome::kFailure && !any_client_can_cause(ending);
}

std::string describe(const Ending& ending) {
    const std::string status =
        ending.code == grpc::Code::kOk
            ? std::to_string(ending.status)
            : "gRPC " + std::string(grpc::kCodeNames[static_cast<std::size_t>(ending.code)]);
    if (ending.error) {
        return (ending.cut ? "a response was truncated: " : status + " from Outrider: ") +
               std::string(problem_for(*ending.error).hint.cause);
    }

    if (!http::is_server_error(ending.status)) {
        if (ending.client == Ending::Client::kGaveUp) return "the client gave up waiting for the response";
        if (ending.client == Ending::Client::kLeft)
            return "the client disconnected before the response was complete";
        if (ending.client == Ending::Client::kTooSlow) return "the client was too slow";
        if (ending.status == 0) return "the request ended without a response";
    }

    if (ending.replayed) return status + " replayed from the key store";
    return status + (ending.by_route ? " from the route's `respond`" : " from the service");
}

std::string explain(const Ending& ending) {
    const std::string settings(ending.error ? problem_for(*ending.error).hint.settings : "");
    return settings.empty() ? describe(ending) : describe(ending) + " (see " + settings + ")";
}

}  // namespace outrider::proxy
