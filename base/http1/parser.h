// Parses HTTP/1.x messages with llhttp, and adds the rules of RFC 9112 that llhttp 9.2 does not enforce. The
// request line is parsed without llhttp, because llhttp accepts only a fixed list of methods and rejects raw
// UTF-8 in the query.
//
// This is a pull parser without side effects: step() takes bytes, returns what it found, and never calls
// back. Ambiguous input is an error and is never repaired (docs/http.md has the table).
//
// Memory: a head (the start line and headers) that arrives in one piece is parsed in place. Only an
// unfinished head is copied into the parser, and that copy is freed when the head ends. An idle parser holds
// no buffer.
//
// Call step() with the unconsumed input until it returns kNeedMore or kError. Call reset() after kEnd.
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

// Returns the status with which a server rejects a request that has this error.
int status_for(ParseError error);

// Returns false for a field that frames, routes or modifies a message (RFC 9110 section 6.5.1). The same name
// with other punctuation is forbidden too, because CGI applications confuse the two.
bool may_be_trailer(std::string_view name);

// Returns true if the text is a host with an optional port (RFC 9110 section 7.2). The RFC allows a comma in
// a host, but this function does not.
bool is_host_and_port(std::string_view s);

struct ParserLimits {
    std::size_t head_bytes_max = 32 * 1024;  // trailers count separately
    std::uint32_t fields_max = 100;
    std::size_t target_bytes_max = 8 * 1024;
    std::uint64_t body_bytes_max = 0;  // 0 = none

    // A chunked body may have a few bytes of framing for each byte of payload, plus this many bytes. 0
    // selects a default, which is larger for responses than for requests.
    std::uint64_t framing_grace = 0;

    // If this is false, the parser accepts any value of Host, and the caller applies is_host_and_port().
    bool check_host = true;
};

// Says what one call of Http1Parser::step() has found.
struct Step {
    enum class Kind : std::uint8_t {
        // All input is consumed.
        kNeedMore,
        // request() or response() has the head. It may point into the input, and lasts until the next step().
        kHead,
        // body() has slices of the input.
        kBody,
        // The message is complete, and trailers() is valid until reset().
        kEnd,
        // error() and error_reason() say what is wrong. The parser takes no more input.
        kError,
    };
    Kind kind = Kind::kNeedMore;
    std::size_t consumed = 0;  // bytes of the input
};

// Holds the results of a step. The parsers of one thread may share this memory. A step of any of them then
// invalidates the previous results.
struct ParserScratch {
    RequestHead request;
    ResponseHead response;
    std::vector<FieldRef> fields;
    std::vector<std::string_view> body;
};

class Http1Parser {
  public:
    enum class Side : std::uint8_t { kRequest, kResponse };

    // `side` chooses the kind of messages. The parser keeps references to `limits` and `scratch`.
    Http1Parser(Side side, const ParserLimits& limits, ParserScratch& scratch);
    ~Http1Parser();

    // Prepares for the next message. `response_to_head` says that the request was HEAD, so no body follows.
    void reset(bool response_to_head = false);

    // Replaces the limits, and keeps a reference to the new ones. Call this only between two messages.
    void use(const ParserLimits& limits) { limits_ = &limits; }

    // Parses `input` up to the next event. Even an empty input may yield kEnd.
    Step step(std::string_view input);

    // Works like step() for a whole head whose lines are already located, as those from HTTP/2 are. `fields`
    // must be all of its headers, with valid bytes. Returns false after an error. No step() may follow.
    bool take_split_head(std::string_view head, std::span<const FieldRef> fields);

    // Returns how many further bytes of the body may bypass the parser: the rest of a large body that has a
    // Content-Length, and otherwise 0. A smaller body takes so few reads that a splice would not pay.
    std::uint64_t skippable_bytes() const;
    static constexpr std::uint64_t kSkippableBodyMin = 256 * 1024;

    // Counts at most skippable_bytes() as parsed. Returns true if they end the body. The next step() then
    // yields kEnd.
    bool skip_body(std::uint64_t bytes);

    // Returns the size of the latest message's body so far, without framing. reset() does not change it.
    std::uint64_t body_bytes() const { return body_bytes_; }

    // Call this when the peer has sent its FIN. Returns true if the input may end now: between messages, or
    // in a body that is delimited by the connection's close.
    bool finish();

    RequestHead& request() { return scratch_.request; }
    ResponseHead& response() { return scratch_.response; }
    std::span<const std::string_view> body() const { return scratch_.body; }  // after kBody

    // Returns the trailers that may be forwarded (may_be_trailer). They point into the parser.
    std::vector<Field> trailers() const;

    ParseError error() const { return error_; }

    // After kError, returns a static text that explains the error.
    const char* error_reason() const { return reason_; }

    // Returns true if no byte has arrived since reset().
    bool idle() const { return state_ == State::kStart && leading_crlf_ == 0; }

    // Returns true if at most empty lines have arrived, which may precede a request (RFC 9112 section 2.2).
    bool blank() const { return state_ == State::kStart; }

    // Returns true until the head is complete or has failed, also before its first byte.
    bool in_head() const { return state_ <= State::kHead; }

    // Returns the memory that holds an unfinished head or trailers.
    std::size_t buffered_bytes() const { return partial_ ? partial_bytes() : 0; }

  private:
    friend struct Http1Callbacks;
    enum class State : std::uint8_t { kStart, kRequestLine, kHead, kHeadDone, kBody, kDone, kFailed };

    struct Partial;  // an incomplete head, or trailers

    static bool is_bodiless_status(int status) { return status < 200 || status == 204 || status == 304; }

    std::size_t partial_bytes() const;
    Step skip_leading_crlf(std::string_view& input);
    void begin_message();
    Step parse_head(std::string_view input);

    // Returns false for an invalid line. A line that is valid so far, but incomplete, gives true.
    bool read_request_line(std::string_view bytes);

    bool read_version(std::string_view rest);
    Step parse_body(std::string_view input);
    Step fail(ParseError error, const char* reason, std::size_t consumed);
    Step fail_from_llhttp(int code, std::size_t consumed);
    Step head_unfinished(std::string_view seen, std::size_t consumed);

    // These interpret a complete head (parser_rules.cc). For an invalid head they return the result of
    // reject(), which records the error and is always false.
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

    // Returns true if `framing` bytes are out of proportion to `payload` bytes.
    bool is_framing_flood(std::uint64_t framing, std::uint64_t payload) const;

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
