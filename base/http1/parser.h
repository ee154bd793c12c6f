// Parses HTTP/1.x messages with llhttp, and adds the rules of RFC 9112 that llhttp 9.2 does not enforce.
// The request line is read without llhttp, which knows only a list of methods and no query in raw UTF-8.
//
// This is a pull parser without side effects: step() takes bytes, returns what it found, and never calls
// back. Ambiguous input is an error and is never repaired (docs/explanations/http.md has the table).
//
// Memory: a head that arrives in one piece is parsed in place. Only an unfinished head is copied into the
// parser, and that copy is freed when the head ends. An idle parser holds no buffer.
//
// Use, once per piece of input, until `consumed` covers it:
//     Step s = parser.step(input);
//     kHead: request()/response() is valid until the next step() and while `input` lives
//     kBody: s.body slices of this input; kEnd: message complete, trailers() valid until the next step()
//     kNeedMore: everything was consumed; kError: error() says what; nothing more may be fed
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string_view>
#include <vector>

#include <llhttp.h>

#include "base/http/message.h"

namespace outrider::http {

enum class ParseError : std::uint8_t {
    kNone,
    kMalformed,      // 400
    kTargetTooLong,  // 414
    kHeadTooLarge,   // 431
    kTooManyFields,  // 431
    kUnknownMethod,  // 501
    kUnknownCoding,  // 501: not chunked
    kVersion,        // 505
    kBodyTooLarge,   // 413
    kFramingFlood,   // 400: excessive chunk overhead
};
int status_for(ParseError error);

// Fields that frame, route or modify a message must not be trailers (RFC 9110 section 6.5.1). Names with
// other punctuation count too, because CGI applications confuse them.
bool may_be_trailer(std::string_view name);

// Accepts uri-host [ ":" port ] (RFC 9110 section 7.2), without the sub-delims that only confuse.
bool is_host_and_port(std::string_view s);

struct ParserLimits {
    std::size_t head_bytes_max = 32 * 1024;  // trailers count separately
    std::uint32_t fields_max = 100;
    std::size_t target_bytes_max = 8 * 1024;
    std::uint64_t body_bytes_max = 0;  // 0 = none
    // Allows this many bytes of chunk framing beyond the payload's ratio. 0 selects the side's default.
    std::uint64_t framing_grace = 0;
    // False leaves the syntax of Host to the caller (is_host_and_port).
    bool check_host = true;
};

struct Step {
    enum class Kind : std::uint8_t { kNeedMore, kHead, kBody, kEnd, kError };
    Kind kind = Kind::kNeedMore;
    std::size_t consumed = 0;
};

// Parsing state shared by all parsers of one thread: what is needed only while step() runs.
struct ParserScratch {
    RequestHead request;
    ResponseHead response;
    std::vector<FieldRef> fields;
    std::vector<std::string_view> body;
};

class Http1Parser {
  public:
    enum class Side : std::uint8_t { kRequest, kResponse };
    Http1Parser(Side side, const ParserLimits& limits, ParserScratch& scratch);
    ~Http1Parser();

    // Prepares for the next message. `response_to_head` says that the request was HEAD, so no body follows.
    void reset(bool response_to_head = false);

    // Replaces the limits. Call it between two messages.
    void use(const ParserLimits& limits) { limits_ = &limits; }

    Step step(std::string_view input);

    // Handles EOF. Returns true if EOF is valid now: between messages, or in an until-close body.
    bool finish();

    RequestHead& request() { return scratch_.request; }
    ResponseHead& response() { return scratch_.response; }
    std::span<const std::string_view> body() const { return scratch_.body; }  // after kBody
    // Trailer fields that may be forwarded (framing, routing and connection fields are left out).
    std::vector<Field> trailers() const;

    ParseError error() const { return error_; }
    const char* error_reason() const { return reason_; }

    bool idle() const { return state_ == State::kStart && leading_crlf_ == 0; }
    // Only empty lines have arrived, which may precede a request (RFC 9112 section 2.2).
    bool blank() const { return state_ == State::kStart; }
    bool in_head() const { return state_ <= State::kHead; }

  private:
    friend struct Http1Callbacks;
    enum class State : std::uint8_t { kStart, kRequestLine, kHead, kHeadDone, kBody, kDone, kFailed };

    struct Partial;  // an incomplete head, or trailers

    Step skip_leading_crlf(std::string_view& input);
    void begin_message();
    Step parse_head(std::string_view input);
    bool read_request_line(std::string_view bytes);
    bool read_version(std::string_view rest);
    Step parse_body(std::string_view input);
    Step fail(ParseError error, const char* reason, std::size_t consumed);
    Step fail_from_llhttp(int code, std::size_t consumed);
    Step head_unfinished(std::string_view seen, std::size_t consumed);

    bool finish_request_head();
    bool finish_response_head();
    void point_head_at_scratch(Head& head);
    bool read_target(RequestHead& head);
    bool read_authority(RequestHead& head);
    struct FieldFacts;
    bool read_fields(Head& head, FieldFacts& facts);
    bool read_content_length(Head& head, const FieldFacts& facts);
    bool read_transfer_coding(Head& head, const FieldFacts& facts);
    void read_connection(Head& head, const FieldFacts& facts);
    bool reject(ParseError error, const char* reason);
    bool floods(std::uint64_t framing, std::uint64_t payload) const;

    llhttp_t parser_;
    ParserScratch& scratch_;
    const ParserLimits* limits_;
    std::unique_ptr<Partial> partial_;
    // During step(), this points to the start of the current head or body piece.
    const char* base_ = nullptr;
    const char* reason_ = "";
    std::uint64_t body_bytes_ = 0;
    std::uint64_t framing_bytes_ = 0;  // chunk lines, extensions, trailers
    std::size_t payload_ = 0;          // body bytes in this step()
    std::uint32_t head_size_ = 0;      // head bytes seen so far
    std::uint32_t text_begin_ = 0;     // target or reason phrase
    std::uint32_t text_size_ = 0;
    Side side_;
    State state_ = State::kStart;
    ParseError error_ = ParseError::kNone;
    std::uint8_t leading_crlf_ = 0;
    bool response_to_head_ = false;
    bool in_value_ = false;
    bool head_complete_ = false;
    bool message_complete_ = false;
};

}  // namespace outrider::http
