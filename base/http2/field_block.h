// Converts the header list of one HEADERS frame into a message head (base/http/message.h) or into trailers.
// Pure.
//
// The fields are laid out as an HTTP/1.1 head, and the HTTP/1.1 parser applies its rules to them. So HTTP/2
// accepts no head that HTTP/1.1 would reject or interpret differently (RFC 9113 section 8.2.1). The caller
// has checked the bytes of each name and value: RequestRules for a request, and nghttp2 for a response.
//
// Invariant: once a block exceeds its limits, it stores no more fields.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/http/message.h"
#include "base/http1/parser.h"

namespace outrider::http2 {

// Each field counts with this many bytes besides its name and value (RFC 9113 section 6.5.2).
inline constexpr std::size_t kFieldOverhead = 32;

// Says why a head is invalid. A server responds with `status`; `reason` is a static string.
struct BadHead {
    int status = 400;  // for a request
    const char* reason = "";
};

class FieldBlock {
  public:
    // Takes the next field; pseudo-headers come first. Above `limits`, the block becomes too_large(). At four
    // times the limits this returns false, and the caller ends the connection.
    bool add(std::string_view name, std::string_view value, const http::ParserLimits& limits);

    bool too_large() const { return facts_.too_large; }

    // Returns true if a value began or ended with whitespace, which add() has removed.
    bool padded() const { return facts_.padded; }

    // Returns true if the block has gRPC's content type.
    bool is_grpc() const { return facts_.grpc; }

    // Returns true if the block is the head of a 1xx response.
    bool interim() const { return part(facts_.status).starts_with('1'); }

    // Call only one of the next three functions, and only once. The output points into this block.
    //
    // Fills `scratch.request` and returns nullopt, or returns why the head is invalid. `more` says that a
    // body or trailers may follow; without a Content-Length the framing is then kChunked. With
    // `any_grpc_authority`, the authority of a gRPC call need not be a host.
    std::optional<BadHead> to_request(bool more, const http::ParserLimits& limits, bool any_grpc_authority,
                                      http::ParserScratch& scratch);

    // Fills `scratch.response` in the same way. `to_head` says that the request's method was HEAD.
    std::optional<BadHead> to_response(bool more, bool to_head, http::ParserScratch& scratch);

    // Appends to `out` the fields that may be forwarded as trailers. `head` is the same
    // message's first block.
    void to_trailers(const FieldBlock& head, std::vector<http::Field>& out) const;

    // Empties the block, and keeps a small buffer for the next use.
    void clear();

  private:
    // Locates the value of a pseudo-header in text_.
    struct Part {
        std::uint32_t begin = 0;
        std::uint32_t size = 0;
    };

    struct Facts {
        Part method, path, authority, status;
        std::size_t head_begin = 0;  // behind the pseudo-fields' values
        std::size_t size = 0;        // per RFC 9113 section 6.5.2
        std::uint32_t lines = 0;
        bool started = false;
        bool too_large = false;
        bool has_length = false;
        bool host_differs = false;
        bool padded = false;
        bool grpc = false;
    };

    std::string_view part(Part p) const { return {text_.data() + p.begin, p.size}; }
    void add_field(std::string_view name, std::string_view value);
    Part* pseudo_part(std::string_view name);
    void add_pseudo(std::string_view name, std::string_view value);
    void add_line(std::string_view name, std::string_view value);
    void write_start_line();
    std::optional<BadHead> parse(bool more, http::Http1Parser& parser, http::Head& head);

    // Holds the values of the pseudo-headers, followed by the head in HTTP/1.1 syntax.
    std::string text_;

    std::vector<http::FieldRef> fields_;  // relative to the head
    std::string cookies_;
    Facts facts_;
};

// Calls f(name, value) for each line "name: value CRLF" from a HeadWriter. A name may begin with ':'.
template <typename F>
void for_each_line(std::string_view lines, F&& f) {
    while (!lines.empty()) {
        const std::size_t colon = lines.find(':', 1);
        const std::size_t end = lines.find('\r', colon);
        if (end == std::string_view::npos) return;
        f(lines.substr(0, colon), lines.substr(colon + 2, end - colon - 2));
        lines.remove_prefix(end + 2);
    }
}

// Empties a buffer that will be reused. A large buffer also gives its memory back.
inline void clear_buffer(std::string& text) {
    constexpr std::size_t kKeptMax = 4096;
    if (text.capacity() > kKeptMax) std::string().swap(text);
    text.clear();
}

}  // namespace outrider::http2
