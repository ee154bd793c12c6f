#include "proxy/telemetry/trace_spans.h"

#include <algorithm>
#include <charconv>

#include "base/bytes.h"
#include "base/http/message.h"
#include "proxy/telemetry/otlp/trace.pb.h"

namespace outrider::proxy {

namespace {

namespace otlp = opentelemetry::proto;
using otlp::trace::v1::Span;

// Truncates the string to `max` bytes and replaces invalid UTF-8, because a collector rejects a whole batch
// if one string is invalid.
std::string valid_text(std::string_view s, std::size_t max = kAccessFieldMax) {
    s = s.substr(0, max);
    if (std::all_of(s.begin(), s.end(), [](char c) { return static_cast<unsigned char>(c) < 0x80; }))
        return std::string(s);
    std::string out;
    while (!s.empty()) {
        const std::size_t size = utf8_sequence(s);
        out += size != 0 ? s.substr(0, size) : "\xEF\xBF\xBD";  // U+FFFD
        s.remove_prefix(std::max<std::size_t>(1, size));
    }
    return out;
}

std::string bytes_of(std::string_view hex) {
    std::string out(hex.size() / 2, '\0');
    for (std::size_t i = 0; i < out.size(); ++i) {
        unsigned char byte = 0;
        std::from_chars(hex.data() + 2 * i, hex.data() + 2 * i + 2, byte, 16);
        out[i] = static_cast<char>(byte);
    }
    return out;
}

// An empty value adds no attribute.
template <typename Message>
void add_text(Message& to, const char* key, std::string_view value, std::size_t max = kAccessFieldMax) {
    if (value.empty()) return;
    auto& attribute = *to.add_attributes();
    attribute.set_key(key);
    attribute.mutable_value()->set_string_value(valid_text(value, max));
}

void add_number(Span& span, const char* key, std::int64_t value) {
    auto& attribute = *span.add_attributes();
    attribute.set_key(key);
    attribute.mutable_value()->set_int_value(value);
}

void add_server(Span& span, std::string_view address) {
    const std::size_t colon = address.rfind(':');
    const bool has_port =
        colon != std::string_view::npos && address.find(']', colon) == std::string_view::npos;
    add_text(span, "server.address", address.substr(0, has_port ? colon : address.size()));
    if (const auto port = has_port ? parse_decimal(address.substr(colon + 1)) : std::nullopt)
        add_number(span, "server.port", static_cast<std::int64_t>(*port));
}

// `error` says why the span counts as failed; it is empty on success.
void add_outcome(Span& span, int status, bool status_is_error, std::string_view error) {
    if (status != 0) add_number(span, "http.response.status_code", status);
    const std::string code = std::to_string(status);
    if (status_is_error) error = code;
    if (error.empty()) return;
    add_text(span, "error.type", error);
    span.mutable_status()->set_code(otlp::trace::v1::Status::STATUS_CODE_ERROR);
}

Span begin_span(const filters::TraceIds& ids, const filters::SpanId& id, const filters::SpanId& parent,
                WallTime began, Duration took) {
    Span span;
    span.set_trace_id(bytes_of(ids.trace()));
    span.set_span_id(bytes_of({id.data(), id.size()}));
    if (std::any_of(parent.begin(), parent.end(), [](char c) { return c != '0'; }))
        span.set_parent_span_id(bytes_of({parent.data(), parent.size()}));
    const auto start = static_cast<std::uint64_t>(began.unix_micros) * 1000;
    span.set_start_time_unix_nano(start);
    span.set_end_time_unix_nano(start + static_cast<std::uint64_t>(took.count()));
    return span;
}

}  // namespace

std::string request_span(const AccessEntry& entry, std::string_view host, const filters::TraceIds& ids) {
    Span span = begin_span(ids, ids.request, ids.caller, entry.time, entry.duration);
    span.set_kind(Span::SPAN_KIND_SERVER);
    span.set_name(valid_text(entry.method.empty() ? "HTTP" : entry.method));
    if (!entry.route.empty()) span.mutable_name()->append(" ").append(entry.route);

    add_text(span, "http.request.method", entry.method);
    add_text(span, "url.scheme", entry.secured ? "https" : "http");
    add_text(span, "url.path", entry.path.substr(0, entry.path.find('?')), kAccessPathMax);
    add_text(span, "network.protocol.version", entry.protocol.substr(entry.protocol.find('/') + 1));
    add_text(span, "client.address", entry.client);
    add_server(span, host);
    add_text(span, "outrider.listener", entry.listener);
    add_text(span, "outrider.route", entry.route);
    add_text(span, "outrider.request_id", entry.request_id);
    add_text(span, "outrider.idempotency", entry.idempotency);
    add_number(span, "outrider.attempts", entry.attempts);

    std::string flags;
    entry.flags.for_each([&](filters::Flag flag) {
        if (!flags.empty()) flags += ',';
        flags += filters::flag_name(flag);
    });
    add_text(span, "outrider.flags", flags);

    // With any of these flags, the client did not get the whole response, even if its status was successful.
    using filters::Flag;
    const bool truncated = entry.flags.has(Flag::kClientClosed) || entry.flags.has(Flag::kUpstreamClosed) ||
                           entry.flags.has(Flag::kUpstreamTimeout) ||
                           entry.flags.has(Flag::kUpstreamProtocolError);
    std::string_view error;
    if (truncated) {
        error = flags;
    } else if (entry.status == 0) {
        error = "no_answer";
    }
    add_outcome(span, entry.status, http::is_server_error(entry.status), error);
    return span.SerializeAsString();
}

std::string attempt_span(const AttemptEntry& entry, const filters::TraceIds& ids) {
    const WallTime began{entry.ended.unix_micros - entry.duration / std::chrono::microseconds(1)};
    Span span = begin_span(ids, entry.span, ids.request, began, entry.duration);
    span.set_kind(Span::SPAN_KIND_CLIENT);
    span.set_name(valid_text(entry.method));
    add_text(span, "http.request.method", entry.method);
    add_text(span, "url.full",
             (entry.secured ? "https://" : "http://") + std::string(entry.endpoint) +
                 std::string(entry.path.substr(0, entry.path.find('?'))),
             kAccessPathMax);
    add_server(span, entry.endpoint);
    add_text(span, "outrider.cluster", entry.cluster);
    add_text(span, "outrider.outcome", entry.outcome);
    add_outcome(span, entry.status, entry.status >= 400, entry.failed ? entry.outcome : "");
    return span.SerializeAsString();
}

std::string export_request(const config::NodeSettings& node, std::vector<std::string> spans) {
    otlp::trace::v1::TracesData data;
    auto& from = *data.add_resource_spans();
    add_text(*from.mutable_resource(), "service.name", node.service.empty() ? "outrider" : node.service);
    add_text(*from.mutable_resource(), "service.instance.id", node.name);
    auto& scope = *from.add_scope_spans();
    scope.mutable_scope()->set_name("outrider");
    scope.mutable_scope()->set_version(OUTRIDER_VERSION);
    for (std::string& span : spans)
        scope.add_spans(std::move(span));
    return data.SerializeAsString();
}

}  // namespace outrider::proxy
