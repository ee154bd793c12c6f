#include "base/http1/parser.h"

#include <algorithm>
#include <array>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/check.h"
#include "base/http_syntax.h"

namespace outrider::http {

namespace {

// Up to four empty lines, 8 bytes, may precede a request (RFC 9112 section 2.2).
constexpr std::uint8_t kLeadingCrlfMax = 8;
constexpr std::size_t kFieldNameMax = 8 * 1024;
constexpr std::size_t kMethodMax = 32;

// This text follows a request's target. Each '0' stands for a digit.
constexpr std::string_view kVersionPattern = " HTTP/0.0\r\n";

// These constants limit the bytes of chunk framing in a body to grace + ratio * payload bytes. For
// comparison, a one-byte chunk has 5 bytes of framing. The limits are higher for responses, because real
// upstreams stream tiny chunks, whereas tiny chunks from a client indicate an attack.
constexpr std::uint64_t kRequestFramingGrace = 64 * 1024;
constexpr std::uint64_t kRequestFramingRatio = 4;
constexpr std::uint64_t kResponseFramingGrace = 1024 * 1024;
constexpr std::uint64_t kResponseFramingRatio = 8;

constexpr const char* kFlooded = "too much chunk framing for the size of the body";

// RFC 9110 section 9.1 allows any token as a method, but lowercase letters are rejected here. Many
// applications treat "post" as POST, so it would bypass route matching and idempotency checks.
constexpr bool is_method_char(char c) {
    return (c >= 'A' && c <= 'Z') || ascii_digit(c) || c == '-' || c == '_';
}

constexpr auto kTargetBytes = [] {
    std::array<bool, 256> good{};
    for (std::size_t byte = 0; byte < good.size(); ++byte)
        good[byte] = byte > ' ' && byte != 0x7F && byte != '#';
    return good;
}();

// Returns how many bytes at the start of `text` are in the set.
std::size_t count_leading(std::string_view text, const std::array<bool, 256>& set) {
    const auto is_in_set = [&set](char c) { return set[static_cast<unsigned char>(c)]; };
    return static_cast<std::size_t>(std::find_if_not(text.begin(), text.end(), is_in_set) - text.begin());
}

}  // namespace

int status_for(ParseError error) {
    switch (error) {
        case ParseError::kTargetTooLong:
            return 414;
        case ParseError::kHeadTooLarge:
        case ParseError::kTooManyFields:
            return 431;
        case ParseError::kUnknownMethod:
        case ParseError::kUnknownCoding:
            return 501;
        case ParseError::kVersion:
            return 505;
        case ParseError::kBodyTooLarge:
            return 413;
        default:
            return 400;
    }
}

// Holds a copy of an unfinished head or of trailers, and the fields that were found so far.
struct Http1Parser::Partial {
    std::string bytes;
    std::vector<FieldRef> fields;
    bool trailers = false;
};

// llhttp's callbacks only record positions. Decisions are made after llhttp_execute() has returned.
struct Http1Callbacks {
    static Http1Parser& self(llhttp_t* p) { return *static_cast<Http1Parser*>(p->data); }

    static int on_reason(llhttp_t* p, const char* at, std::size_t size) {
        Http1Parser& parser = self(p);
        const auto begin = static_cast<std::uint32_t>(at - parser.base_);
        if (parser.text_size_ == 0) parser.text_begin_ = begin;
        parser.text_size_ = begin + static_cast<std::uint32_t>(size) - parser.text_begin_;
        return 0;
    }

    static int on_field(llhttp_t* p, const char* at, std::size_t size) {
        Http1Parser& parser = self(p);
        if (parser.state_ == Http1Parser::State::kBody) return on_trailer_field(parser, at, size);
        auto& fields = parser.scratch_.fields;
        const auto begin = static_cast<std::uint32_t>(at - parser.base_);
        const bool continues_name = !parser.in_value_ && !fields.empty() &&
                                    fields.back().name_begin + fields.back().name_size == begin;
        if (continues_name) [[unlikely]] {
            if (fields.back().name_size + size > kFieldNameMax) return too_large(parser);
            fields.back().name_size = static_cast<std::uint16_t>(fields.back().name_size + size);
            return 0;
        }
        if (fields.size() >= parser.limits_->fields_max) return too_many(parser);
        if (size > kFieldNameMax) return too_large(parser);
        parser.in_value_ = false;
        fields.push_back(
            {.name_begin = begin, .value_begin = begin, .name_size = static_cast<std::uint16_t>(size)});
        return 0;
    }

    static int on_value(llhttp_t* p, const char* at, std::size_t size) {
        Http1Parser& parser = self(p);
        if (parser.state_ == Http1Parser::State::kBody) return on_trailer_value(parser, at, size);
        FieldRef& f = parser.scratch_.fields.back();
        const auto begin = static_cast<std::uint32_t>(at - parser.base_);
        if (!parser.in_value_) f.value_begin = begin;
        parser.in_value_ = true;
        f.value_size = begin + static_cast<std::uint32_t>(size) - f.value_begin;
        return 0;
    }

    // Trailers may span any number of reads, so they are copied.
    static int on_trailer_field(Http1Parser& parser, const char* at, std::size_t size) {
        if (!parser.partial_) parser.partial_ = std::make_unique<Http1Parser::Partial>();
        auto& partial = *parser.partial_;
        partial.trailers = true;
        if (partial.bytes.size() + size > parser.limits_->head_bytes_max) return too_large(parser);
        if (partial.fields.empty() || parser.in_value_) {
            if (partial.fields.size() >= parser.limits_->fields_max) return too_many(parser);
            FieldRef& f = partial.fields.emplace_back();
            f.name_begin = static_cast<std::uint32_t>(partial.bytes.size());
            parser.in_value_ = false;
        }
        if (partial.fields.back().name_size + size > kFieldNameMax) return too_large(parser);
        partial.bytes.append(at, size);
        partial.fields.back().name_size = static_cast<std::uint16_t>(partial.fields.back().name_size + size);
        return 0;
    }

    static int on_trailer_value(Http1Parser& parser, const char* at, std::size_t size) {
        auto& partial = *parser.partial_;
        if (partial.bytes.size() + size > parser.limits_->head_bytes_max) return too_large(parser);
        FieldRef& f = partial.fields.back();
        if (!parser.in_value_) f.value_begin = static_cast<std::uint32_t>(partial.bytes.size());
        parser.in_value_ = true;
        partial.bytes.append(at, size);
        f.value_size += static_cast<std::uint32_t>(size);
        return 0;
    }

    static int on_headers_complete(llhttp_t* p) {
        Http1Parser& parser = self(p);
        parser.head_complete_ = true;
        p->upgrade = 0;  // the caller decides on tunnels
        const bool has_transfer_coding = (p->flags & (F_CHUNKED | F_TRANSFER_ENCODING)) != 0;
        if (parser.side_ == Http1Parser::Side::kRequest) {
            return has_transfer_coding || p->content_length != 0 ? HPE_PAUSED : 0;
        }
        constexpr int kSkipBody = 1;  // llhttp defines this result
        if (parser.response_to_head_ || Http1Parser::is_bodiless_status(p->status_code)) return kSkipBody;
        return HPE_PAUSED;
    }

    // A chunk whose size overflows our counters could never complete.
    static int on_chunk_header(llhttp_t* p) {
        if (p->content_length <= 0x7FFF'FFFF'FFFF'FFFFu) return 0;
        self(p).error_ = ParseError::kMalformed;
        self(p).reason_ = "chunk size too large";
        return -1;
    }

    // Checks the limit on chunk framing before each piece of payload is counted. If only the totals of a read
    // were checked, later payload could make up for an earlier excess of framing, and the result would depend
    // on how the input was split into reads.
    static int on_body(llhttp_t* p, const char* at, std::size_t size) {
        Http1Parser& parser = self(p);
        const auto framing = static_cast<std::size_t>(at - parser.base_) - parser.payload_;
        if (parser.is_framing_flood(parser.framing_bytes_ + framing, parser.body_bytes_ + parser.payload_))
            return flooded(parser);
        parser.payload_ += size;
        parser.scratch_.body.emplace_back(at, size);
        return 0;
    }

    static int on_message_complete(llhttp_t* p) {
        self(p).message_complete_ = true;
        return HPE_PAUSED;
    }

    static int too_large(Http1Parser& parser) {
        parser.error_ = ParseError::kHeadTooLarge;
        parser.reason_ = "headers larger than the limit";
        return -1;
    }

    static int flooded(Http1Parser& parser) {
        parser.error_ = ParseError::kFramingFlood;
        parser.reason_ = kFlooded;
        return -1;
    }

    static int too_many(Http1Parser& parser) {
        parser.error_ = ParseError::kTooManyFields;
        parser.reason_ = "more headers than the limit";
        return -1;
    }

    static const llhttp_settings_t* settings() {
        static const llhttp_settings_t s = [] {
            llhttp_settings_t out;
            llhttp_settings_init(&out);
            out.on_status = on_reason;
            out.on_header_field = on_field;
            out.on_header_value = on_value;
            out.on_headers_complete = on_headers_complete;
            out.on_chunk_header = on_chunk_header;
            out.on_body = on_body;
            out.on_message_complete = on_message_complete;
            return out;
        }();
        return &s;
    }

    // Returns a parser that has read a request line, and expects the first field.
    static const llhttp_t& after_request_line() {
        static const llhttp_t parser = [] {
            constexpr std::string_view kLine = "GET / HTTP/1.1\r\n";
            llhttp_t out;
            llhttp_init(&out, HTTP_REQUEST, settings());
            require(llhttp_execute(&out, kLine.data(), kLine.size()) == HPE_OK, "llhttp reads a plain GET");
            return out;
        }();
        return parser;
    }
};

Http1Parser::Http1Parser(Side side, const ParserLimits& limits, ParserScratch& scratch)
    : scratch_(scratch), limits_(&limits), side_(side) {
    reset();
}

Http1Parser::~Http1Parser() = default;

std::size_t Http1Parser::partial_bytes() const {
    return partial_->bytes.capacity() + partial_->fields.capacity() * sizeof(FieldRef);
}

void Http1Parser::reset(bool response_to_head) {
    partial_.reset();
    state_ = State::kStart;
    error_ = ParseError::kNone;
    leading_crlf_ = 0;
    response_to_head_ = response_to_head;
    head_size_ = 0;
}

Step Http1Parser::fail(ParseError error, const char* reason, std::size_t consumed) {
    error_ = error;
    reason_ = reason;
    state_ = State::kFailed;
    partial_.reset();
    return {Step::Kind::kError, consumed};
}

bool Http1Parser::reject(ParseError error, const char* reason) {
    error_ = error;
    reason_ = reason;
    return false;
}

Step Http1Parser::skip_leading_crlf(std::string_view& input) {
    std::size_t skipped = 0;
    while (skipped < input.size() && (input[skipped] == '\r' || input[skipped] == '\n')) {
        const char expected = leading_crlf_ % 2 == 0 ? '\r' : '\n';
        const bool is_allowed = side_ == Side::kRequest && input[skipped] == expected;
        if (is_allowed) ++leading_crlf_;
        if (!is_allowed || leading_crlf_ > kLeadingCrlfMax) {
            return fail(ParseError::kMalformed, "unexpected line break before the message", skipped);
        }
        ++skipped;
    }

    input.remove_prefix(skipped);
    if (!input.empty() && leading_crlf_ % 2 != 0) {
        return fail(ParseError::kMalformed, "bare CR before the request line", skipped);
    }
    return {Step::Kind::kNeedMore, skipped};
}

void Http1Parser::begin_message() {
    if (side_ == Side::kRequest) {
        parser_ = Http1Callbacks::after_request_line();
        state_ = State::kRequestLine;
    } else {
        llhttp_init(&parser_, HTTP_RESPONSE, Http1Callbacks::settings());
        state_ = State::kHead;
    }

    parser_.data = this;
    scratch_.fields.clear();
    text_begin_ = 0;
    text_size_ = 0;
    in_value_ = false;
    head_complete_ = false;
    message_complete_ = false;
    body_bytes_ = 0;
    framing_bytes_ = 0;
    leading_crlf_ = 0;
}

Step Http1Parser::step(std::string_view input) {
    switch (state_) {
        case State::kStart: {
            if (input.empty()) return {};
            const Step skipped = skip_leading_crlf(input);
            if (skipped.kind == Step::Kind::kError || input.empty()) return skipped;
            begin_message();
            Step step = parse_head(input);
            step.consumed += skipped.consumed;
            return step;
        }
        case State::kRequestLine:
        case State::kHead:
            return input.empty() ? Step{} : parse_head(input);
        case State::kHeadDone:
            partial_.reset();
            if (message_complete_) {
                state_ = State::kDone;
                return {Step::Kind::kEnd, 0};
            }
            state_ = State::kBody;
            in_value_ = false;
            llhttp_resume(&parser_);
            return parse_body(input);
        case State::kBody:
            if (message_complete_) {
                state_ = State::kDone;
                return {Step::Kind::kEnd, 0};
            }
            return parse_body(input);
        case State::kDone:
        case State::kFailed:
            break;
    }
    require(state_ == State::kFailed, "a finished message is reset() before the next step()");
    return {Step::Kind::kError, 0};
}

Step Http1Parser::parse_head(std::string_view input) {
    // One byte beyond the limit is enough to detect a head that is too large.
    const std::string_view piece = input.substr(0, limits_->head_bytes_max + 1 - head_size_);
    const char* begin = piece.data();
    base_ = begin;
    if (partial_) {
        partial_->bytes.append(piece);
        base_ = partial_->bytes.data();
        begin = base_ + head_size_;
        scratch_.fields.swap(partial_->fields);
    }

    const char* const end = begin + piece.size();
    const char* next = begin;
    if (state_ == State::kRequestLine) {
        if (!read_request_line({base_, head_size_ + piece.size()})) return fail(error_, reason_, 0);
        next =
            state_ == State::kRequestLine ? end : base_ + text_begin_ + text_size_ + kVersionPattern.size();
    }

    const llhttp_errno_t code = llhttp_execute(&parser_, next, static_cast<std::size_t>(end - next));
    if (code == HPE_OK && !head_complete_) {
        head_size_ += static_cast<std::uint32_t>(piece.size());
        return head_unfinished(piece, piece.size());
    }

    const char* stopped = code == HPE_OK ? end : llhttp_get_error_pos(&parser_);
    const auto consumed = static_cast<std::size_t>(stopped - begin);
    if (code != HPE_OK && code != HPE_PAUSED) return fail_from_llhttp(code, consumed);
    head_size_ += static_cast<std::uint32_t>(consumed);
    if (head_size_ > limits_->head_bytes_max) {
        return fail(ParseError::kHeadTooLarge, "request headers larger than the limit", consumed);
    }

    const bool good = side_ == Side::kRequest ? finish_request_head() : finish_response_head();
    if (!good) return fail(error_, reason_, consumed);
    state_ = State::kHeadDone;
    return {Step::Kind::kHead, consumed};
}

bool Http1Parser::take_split_head(std::string_view head, std::span<const FieldRef> fields) {
    const auto is_long = [](const FieldRef& field) { return field.name_size > kFieldNameMax; };
    if (std::ranges::any_of(fields, is_long))
        return reject(ParseError::kHeadTooLarge, "headers larger than the limit");
    begin_message();
    base_ = head.data();

    const std::string_view first_line =
        head.substr(0, fields.empty() ? head.size() - 2 : fields[0].name_begin);
    if (side_ == Side::kRequest) {
        if (!read_request_line(first_line)) return false;
        if (state_ != State::kHead) return reject(ParseError::kMalformed, "malformed request line");
    } else if (llhttp_execute(&parser_, first_line.data(), first_line.size()) != HPE_OK) {
        return reject(ParseError::kMalformed, "malformed status line");
    }

    scratch_.fields.assign(fields.begin(), fields.end());
    head_size_ = static_cast<std::uint32_t>(head.size());
    return side_ == Side::kRequest ? finish_request_head() : finish_response_head();
}

// Reads `method SP target SP version CRLF` (RFC 9112 section 3), and enters State::kHead at its end. `bytes`
// is the head so far; earlier calls have already read its first `head_size_` bytes. The first invalid byte
// decides the error, so the error does not depend on how the input was split.
bool Http1Parser::read_request_line(std::string_view bytes) {
    std::uint32_t at = head_size_;
    if (text_begin_ == 0) {
        while (at < bytes.size() && is_method_char(bytes[at]))
            ++at;
        if (at > kMethodMax) return reject(ParseError::kUnknownMethod, "method longer than the limit");
        if (at == bytes.size()) return true;
        if (at == 0 || bytes[at] != ' ') {
            return is_token_char(bytes[at]) ? reject(ParseError::kUnknownMethod,
                                                     "method contains lowercase letters or punctuation")
                                            : reject(ParseError::kMalformed, "malformed request line");
        }
        ++at;
        text_begin_ = at;
    }

    if (at == text_begin_ + text_size_) {
        at += static_cast<std::uint32_t>(count_leading(bytes.substr(at), kTargetBytes));
        text_size_ = at - text_begin_;
        if (text_size_ > limits_->target_bytes_max)
            return reject(ParseError::kTargetTooLong, "request target longer than the limit");
        if (at == bytes.size()) return true;
        if (text_size_ == 0 || bytes[at] == '\r')
            return reject(ParseError::kMalformed, "malformed request line");
        if (bytes[at] != ' ') return reject(ParseError::kMalformed, "invalid byte in the request target");
    }
    return read_version(bytes.substr(text_begin_ + text_size_, kVersionPattern.size()));
}

// `rest` is the part of the request line after the target, as far as it has arrived.
bool Http1Parser::read_version(std::string_view rest) {
    if (rest == " HTTP/1.1\r\n" || rest == " HTTP/1.0\r\n") {
        parser_.http_minor = rest.ends_with("1\r\n") ? 1 : 0;
        state_ = State::kHead;
        return true;
    }

    const auto fits = [](char c, char wanted) { return wanted == '0' ? ascii_digit(c) : c == wanted; };
    if (!std::equal(rest.begin(), rest.end(), kVersionPattern.begin(), fits))
        return reject(ParseError::kMalformed, "malformed request line");
    if (rest.size() < kVersionPattern.size()) return true;
    return reject(ParseError::kVersion, "unsupported HTTP version");
}

Step Http1Parser::head_unfinished(std::string_view seen, std::size_t consumed) {
    if (head_size_ > limits_->head_bytes_max) {
        return fail(ParseError::kHeadTooLarge, "message headers larger than the limit", consumed);
    }

    if (!partial_) {
        partial_ = std::make_unique<Partial>();
        partial_->bytes.assign(seen);
    }

    // assign() allocates only what is needed, so headers that arrive slowly waste no memory.
    partial_->fields.assign(scratch_.fields.begin(), scratch_.fields.end());
    return {Step::Kind::kNeedMore, consumed};
}

Step Http1Parser::fail_from_llhttp(int code, std::size_t consumed) {
    if (error_ != ParseError::kNone) return fail(error_, reason_, consumed);  // a callback's own limit
    const char* reason = llhttp_get_error_reason(&parser_);
    if (reason == nullptr || *reason == '\0') reason = llhttp_errno_name(static_cast<llhttp_errno_t>(code));
    return fail(ParseError::kMalformed, reason, consumed);
}

bool Http1Parser::is_framing_flood(std::uint64_t framing, std::uint64_t payload) const {
    const bool request = side_ == Side::kRequest;
    const std::uint64_t default_grace = request ? kRequestFramingGrace : kResponseFramingGrace;
    const std::uint64_t grace = limits_->framing_grace != 0 ? limits_->framing_grace : default_grace;
    return framing > grace + payload * (request ? kRequestFramingRatio : kResponseFramingRatio);
}

Step Http1Parser::parse_body(std::string_view input) {
    scratch_.body.clear();
    base_ = input.data();
    payload_ = 0;
    const llhttp_errno_t code = llhttp_execute(&parser_, input.data(), input.size());
    std::size_t consumed = input.size();
    if (code != HPE_OK) {
        consumed = static_cast<std::size_t>(llhttp_get_error_pos(&parser_) - input.data());
        if (code != HPE_PAUSED) return fail_from_llhttp(code, consumed);
    }

    body_bytes_ += payload_;
    framing_bytes_ += consumed - payload_;
    if (limits_->body_bytes_max != 0 && body_bytes_ > limits_->body_bytes_max) {
        return fail(ParseError::kBodyTooLarge, "body larger than the limit", consumed);
    }

    if (is_framing_flood(framing_bytes_, body_bytes_))
        return fail(ParseError::kFramingFlood, kFlooded, consumed);
    if (payload_ != 0) return {Step::Kind::kBody, consumed};
    if (message_complete_) {
        state_ = State::kDone;
        return {Step::Kind::kEnd, consumed};
    }
    return {Step::Kind::kNeedMore, consumed};
}

// Within such a body, llhttp's only state is content_length, which counts down the missing bytes.
std::uint64_t Http1Parser::skippable_bytes() const {
    if (state_ != State::kBody || message_complete_) return 0;
    if ((parser_.flags & (F_CONTENT_LENGTH | F_CHUNKED | F_TRANSFER_ENCODING)) != F_CONTENT_LENGTH) return 0;
    return body_bytes_ + parser_.content_length >= kSkippableBodyMin ? parser_.content_length : 0;
}

bool Http1Parser::skip_body(std::uint64_t bytes) {
    require(bytes != 0 && bytes <= skippable_bytes(), "only bytes of the body are skipped");
    parser_.content_length -= bytes;
    body_bytes_ += bytes;
    message_complete_ = parser_.content_length == 0;
    return message_complete_;
}

bool Http1Parser::finish() {
    if (state_ == State::kStart) return leading_crlf_ % 2 == 0;
    if (state_ == State::kDone) return true;
    if (state_ == State::kHeadDone && message_complete_) return true;
    if (state_ == State::kHeadDone || state_ == State::kBody) {
        return side_ == Side::kResponse && (parser_.flags & (F_CHUNKED | F_CONTENT_LENGTH)) == 0;
    }
    return false;
}

std::vector<Field> Http1Parser::trailers() const {
    std::vector<Field> out;
    if (!partial_ || !partial_->trailers) return out;
    const std::string_view bytes = partial_->bytes;
    for (const FieldRef& f : partial_->fields) {
        const std::string_view name = bytes.substr(f.name_begin, f.name_size);
        if (may_be_trailer(name)) out.push_back({name, trim_ows(bytes.substr(f.value_begin, f.value_size))});
    }
    return out;
}

}  // namespace outrider::http
