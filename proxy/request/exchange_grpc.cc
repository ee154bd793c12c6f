// Handles the gRPC calls of an exchange. The result of such a call is its grpc-status, and not the HTTP
// status of its response (docs/http2.md).
#include "base/http/field_names.h"
#include "proxy/request/exchange.h"

namespace outrider::proxy {

void Exchange::begin_grpc_response(http::ResponseHead& head) {
    record_grpc_code(grpc::code_of(head));
    // Use chunked framing, so that trailers can be sent at any point.
    if (head.framing == http::Framing::kLength) head.framing = http::Framing::kChunked;
}

void Exchange::record_grpc_code(std::optional<grpc::Code> code) {
    if (code) request_->grpc_result = Request::GrpcResult{*code, grpc::status_for(*code)};
}

void Exchange::fail_grpc(const Problem& problem, int status, std::string_view detail,
                         std::optional<Duration> retry_after) {
    const grpc::Code code = problem.code.value_or(grpc::code_for(status));
    if (client_->response_finished()) {
        client_->abort();
        return;
    }

    request_->grpc_result = Request::GrpcResult{code, status};
    Arena& arena = request_->arena;
    const http::Field result[] = {{"grpc-status", grpc::code_text(code)},
                                  {"grpc-message", arena.copy(grpc::percent_encoded(detail))}};
    if (client_->response_started()) {
        request_->body.start_discarding();
        if (client_->response_status() == 200) {
            client_->finish(result);
        } else {
            client_->abort();
        }
        return;
    }

    filters::Additions& fields = context().response_fields;
    fields.add("Content-Type", grpc::kContentType);
    for (const http::Field& field : result)
        fields.add(field.name, field.value);
    fields.add("Proxy-Status", arena.copy(proxy_status(context().node->name, problem.proxy_status, {})));

    // Operators need the digest for /idempotency/{store}/{key}.
    if (context().key && !problem.type.empty())
        fields.add(http::kKeyField, arena.copy(context().key->digest.hex()));
    if (problem.retry_after && retry_after && *retry_after > Duration(0)) {
        const auto wait = std::chrono::ceil<std::chrono::milliseconds>(*retry_after);
        fields.add("grpc-retry-pushback-ms", arena.copy(std::to_string(wait.count())));
    }

    send_local_response(200, {}, http::Framing::kNone);
}

void Exchange::count_grpc(ClientOutcome& client) {
    std::optional<Request::GrpcResult>& result = request_->grpc_result;
    if (context().flags.has(filters::Flag::kClientClosed) || (!result && !client_->response_finished())) {
        record_grpc_code(grpc::Code::kCanceled);
    } else if (!result) {
        result = Request::GrpcResult{grpc::code_seen_for(client.head_status), client.head_status};
    }
    client.head_status = result->status;
}

}  // namespace outrider::proxy
