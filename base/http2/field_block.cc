#include "base/http2/field_block.h"

#include "base/bytes.h"
#include "base/http/grpc.h"
#include "base/http/head_writer.h"

namespace outrider::http2 {

namespace {
constexpr std::size_t kHardLimitFactor = 4;  // times the limits

// A pooled block keeps the memory for this many fields.
constexpr std::size_t kFieldsKept = 128;

template <typename... Pieces>
void append(std::string& text, const Pieces&... pieces) {
    (text.append(std::string_view(pieces)), ...);
}

// Returns true if a trailer of a gRPC response may be forwarded. Connection-specific fields need no check
// here, because nghttp2 has already rejected them.
bool may_be_metadata(std::string_view name) {
    return name != "content-length" && name != "trailer" && name != "te" && !name.starts_with("outrider-");
}

// Percent-encodes leading and trailing whitespace, which is not valid in a header value. Clients decode
// grpc-message, so they still receive the whitespace.
std::string with_encoded_ends(std::string_view message) {
    std::string out;
    for (std::size_t i = 0; i < message.size(); ++i) {
        const bool at_end = i == 0 || i + 1 == message.size();
        if (at_end && (message[i] == ' ' || message[i] == '\t')) {
            out += message[i] == ' ' ? "%20" : "%09";
        } else {
            out += message[i];
        }
    }
    return out;
}
}  // namespace

// add() runs for every field. Without gnu::flatten, g++ calls memcmp or memcpy for each short literal.
[[gnu::flatten]] bool FieldBlock::add(std::string_view name, std::string_view value,
                                      const http::ParserLimits& limits) {
    facts_.size += name.size() + value.size() + kFieldOverhead;
    if (facts_.too_large || facts_.size > limits.head_bytes_max) {
        facts_.too_large = true;
        if (facts_.size >= kHardLimitFactor * limits.head_bytes_max) return false;
        ++facts_.lines;
        return facts_.lines < kHardLimitFactor * limits.fields_max;
    }

    if (name.starts_with(':')) {
        add_pseudo(name, value);
        return true;
    }

    write_start_line();
    if (const std::string_view trimmed = trim_ows(value); trimmed.size() == value.size()) {
        add_field(name, value);
    } else {
        facts_.padded = true;
        add_field(name, name == "grpc-message" ? with_encoded_ends(value) : std::string(trimmed));
    }
    facts_.too_large = facts_.lines + (cookies_.empty() ? 0 : 1) > limits.fields_max;
    return true;
}

void FieldBlock::add_field(std::string_view name, std::string_view value) {
    if (name == "cookie") {  // RFC 9113 section 8.2.3
        if (!cookies_.empty() && !value.empty()) cookies_ += "; ";
        cookies_ += value;
    } else if (name == "host" && facts_.authority.size != 0) {
        facts_.host_differs |= !iequals(value, part(facts_.authority));
    } else {
        facts_.has_length |= name == "content-length";
        facts_.grpc |= name == "content-type" && grpc::is_content_type(value);
        add_line(name, value);
    }
}

// Returns null for a pseudo-header that an HTTP/1.1 head does not need.
FieldBlock::Part* FieldBlock::pseudo_part(std::string_view name) {
    if (name == ":method") return &facts_.method;
    if (name == ":path") return &facts_.path;
    if (name == ":authority") return &facts_.authority;
    if (name == ":status") return &facts_.status;
    return nullptr;
}

void FieldBlock::add_pseudo(std::string_view name, std::string_view value) {
    Part* const known = pseudo_part(name);
    if (known == nullptr || facts_.started) return;
    *known = {static_cast<std::uint32_t>(text_.size()), static_cast<std::uint32_t>(value.size())};
    text_ += value;
}

void FieldBlock::add_line(std::string_view name, std::string_view value) {
    const std::size_t end = text_.size();
    const std::size_t begin = end - facts_.head_begin;
    fields_.push_back(
        {.name_begin = static_cast<std::uint32_t>(begin),
         .value_begin = static_cast<std::uint32_t>(begin + name.size() + 2),
         .value_size = static_cast<std::uint32_t>(value.size()),
         .name_size = static_cast<std::uint16_t>(std::min<std::size_t>(name.size(), UINT16_MAX))});
    text_.resize(end + name.size() + value.size() + 4);
    http::HeadWriter(text_.data() + end).field(name, value);
    ++facts_.lines;
}

// Turns the pseudo-headers into a request line or a status line, once. Trailers have neither.
void FieldBlock::write_start_line() {
    if (facts_.started) return;
    facts_.started = true;
    facts_.head_begin = text_.size();
    // The lines below append parts of text_ to text_ itself, so the string must not reallocate.
    text_.reserve(3 * text_.size() + 64);
    if (facts_.status.size != 0) {
        const auto status = static_cast<int>(parse_decimal(part(facts_.status)).value_or(0));
        append(text_, "HTTP/1.1 ", part(facts_.status), " ", http::reason_phrase(status), "\r\n");
    } else if (facts_.method.size != 0) {
        const Part target = facts_.path.size != 0 ? facts_.path : facts_.authority;  // CONNECT has no path
        append(text_, part(facts_.method), " ", part(target), " HTTP/1.1\r\n");
        if (facts_.authority.size != 0) add_line("host", part(facts_.authority));
    }
}

std::optional<BadHead> FieldBlock::parse(bool more, http::Http1Parser& parser, http::Head& head) {
    if (facts_.too_large) return BadHead{431, "headers exceed the size or count limit"};
    write_start_line();
    if (!cookies_.empty()) add_line("cookie", cookies_);
    if (more && !facts_.has_length) add_line("transfer-encoding", "chunked");

    // Some HTTP/1.1 servers respond 411 to a request without Content-Length (RFC 9110 section 8.6).
    const std::string_view method = part(facts_.method);
    if (!more && !facts_.has_length && (method == "POST" || method == "PUT" || method == "PATCH"))
        add_line("content-length", "0");
    text_ += "\r\n";
    if (!parser.take_split_head(std::string_view(text_).substr(facts_.head_begin), fields_))
        return BadHead{http::status_for(parser.error()), parser.error_reason()};

    head.http2 = true;
    if (!more) head.framing = http::Framing::kNone;
    return std::nullopt;
}

std::optional<BadHead> FieldBlock::to_request(bool more, const http::ParserLimits& limits,
                                              bool any_grpc_authority, http::ParserScratch& scratch) {
    if (facts_.host_differs) return BadHead{400, "Host differs from :authority"};
    http::ParserLimits parser_limits = limits;

    // gRPC clients may send a Unix socket path or a list of addresses as their authority. That value never
    // reaches an HTTP/1.1 upstream, because gRPC calls are forwarded only over HTTP/2.
    parser_limits.check_host = !(any_grpc_authority && facts_.grpc);
    http::Http1Parser parser(http::Http1Parser::Side::kRequest, parser_limits, scratch);
    if (const auto bad = parse(more, parser, scratch.request)) return bad;
    if (!parser_limits.check_host && !grpc::is_call(scratch.request) &&
        !http::is_host_and_port(scratch.request.authority()))
        return BadHead{400, "invalid Host"};

    // Reject a full URL in :path. RequestRules misses that case if :scheme is neither http nor https.
    if (scratch.request.absolute_form) return BadHead{400, ":path is not a path"};
    return std::nullopt;
}

std::optional<BadHead> FieldBlock::to_response(bool more, bool to_head, http::ParserScratch& scratch) {
    const http::ParserLimits parser_limits;
    http::Http1Parser parser(http::Http1Parser::Side::kResponse, parser_limits, scratch);
    parser.reset(to_head);
    const auto bad = parse(more && !interim(), parser, scratch.response);
    scratch.response.keep_alive = true;
    return bad;
}

void FieldBlock::to_trailers(const FieldBlock& head, std::vector<http::Field>& out) const {
    // Filter the trailers of a gRPC response less strictly than others. They are application metadata, and
    // gRPC clients do not merge them into the headers.
    const bool metadata = head.facts_.status.size != 0 && (text_.starts_with("grpc-status:") ||
                                                           text_.find("\ngrpc-status:") != std::string::npos);
    for_each_line(text_, [&](std::string_view name, std::string_view value) {
        if (metadata ? may_be_metadata(name) : http::may_be_trailer(name)) out.push_back({name, value});
    });
}

void FieldBlock::clear() {
    clear_buffer(text_);
    clear_buffer(cookies_);
    if (fields_.capacity() > kFieldsKept) std::vector<http::FieldRef>().swap(fields_);
    fields_.clear();
    facts_ = {};
}

}  // namespace outrider::http2
