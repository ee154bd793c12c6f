// HTTP messages independent of the wire format: methods, fields and heads.
//
// A head is a view. Its bytes lie in one stable block that it does not own (see HeadStorage), and each field
// holds offsets into that block. Copying a head means copying two blocks: the bytes and the fields.
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string_view>

#include "base/bytes.h"

namespace outrider::http {

// The fields that some part of outrider acts on; everything else is kOther. Order is of no meaning.
enum class FieldId : std::uint8_t {
    kOther,
    kAccept,
    kConnection,
    kContentLength,
    kContentType,
    kCookie,
    kDate,
    kExpect,
    kHost,
    kKeepAlive,
    kOutrider,  // any "Outrider-*" field
    kProxy,     // HTTP_PROXY to CGI (CVE-2016-5385)
    kProxyConnection,
    kTe,
    kTraceparent,
    kTracestate,
    kTrailer,
    kTransferEncoding,
    kUpgrade,
    kVia,
    kXForwardedFor,
    kXForwardedHost,
    kXForwardedProto,
    kXRequestId,
};

// Case does not matter (RFC 9110 section 5.1).
FieldId field_id(std::string_view name);

// True for the fields besides X-Forwarded-For and Forwarded from which common frameworks take the client's
// address, such as X-Real-IP and True-Client-IP.
bool is_client_address_field(std::string_view name);

// True for the fields in which a proxy describes its client: X-Forwarded-*, Forwarded, and those above.
bool is_forwarding_field(std::string_view name);

// Returns true if `name` differs only in punctuation from a field with an id or a forwarding field.
// Applications confuse the two (base/cgi_name.h), so a client could spoof what only a trusted proxy may set.
bool imitates_known_field(std::string_view name);

struct FieldRef {
    std::uint32_t name_begin = 0;
    std::uint32_t value_begin = 0;
    std::uint32_t value_size = 0;
    std::uint16_t name_size = 0;
    FieldId id = FieldId::kOther;
    bool dropped = false;  // hop-by-hop or filtered; not forwarded
};
static_assert(sizeof(FieldRef) == 16);

struct Field {
    std::string_view name;
    std::string_view value;
};

// How the end of a body is found (RFC 9112 section 6).
enum class Framing : std::uint8_t { kNone, kLength, kChunked, kUntilClose };

// What both kinds of head share.
struct Head {
    const char* bytes = nullptr;
    FieldRef* fields = nullptr;
    std::uint32_t bytes_size = 0;
    std::uint32_t field_count = 0;

    std::uint64_t content_length = 0;  // with Framing::kLength
    Framing framing = Framing::kNone;
    std::uint8_t version_minor = 1;  // HTTP/1.0 or HTTP/1.1
    bool keep_alive = true;          // what the sender allows
    bool upgrade = false;            // has Upgrade and "Connection: Upgrade"
    bool has_trailer_field = false;
    bool http2 = false;  // it came by HTTP/2

    std::string_view at(std::uint32_t begin, std::uint32_t size) const { return {bytes + begin, size}; }
    std::string_view name(const FieldRef& f) const { return at(f.name_begin, f.name_size); }
    std::string_view value(const FieldRef& f) const { return at(f.value_begin, f.value_size); }
    std::span<FieldRef> all() const { return {fields, field_count}; }

    // First field of that id that is not dropped; nullptr when none.
    FieldRef* find(FieldId id) const;
    // By name, for fields that have no id.
    FieldRef* find(std::string_view name) const;
    std::string_view value_of(FieldId id) const;  // empty when absent
    std::string_view value_of(std::string_view name) const;
};

enum class Method : std::uint8_t {
    kGet,
    kHead,
    kPost,
    kPut,
    kDelete,
    kOptions,
    kTrace,
    kPatch,
    kConnect,
    kOther
};

// Safe methods (RFC 9110 section 9.2.1) may run beside each other and be repeated.
inline bool is_safe(Method m) {
    return m == Method::kGet || m == Method::kHead || m == Method::kOptions || m == Method::kTrace;
}
// Idempotent methods (RFC 9110 section 9.2.2).
inline bool is_idempotent(Method m) {
    return is_safe(m) || m == Method::kPut || m == Method::kDelete;
}

struct RequestHead : Head {
    std::string_view method_text() const { return at(method_begin, method_size); }
    // As it came: origin-form, absolute-form or "*".
    std::string_view target() const { return at(target_begin, target_size); }
    // Returns path and query. For an absolute-form target that is the part after the authority, or "/".
    std::string_view path_and_query() const;
    std::string_view path() const { return path_and_query().substr(0, path_size); }
    std::string_view query() const;  // without '?'; empty when none
    // Makes path_and_query() return this text, which must outlive the head. target() stays as it came.
    void replace_path(std::string_view path_and_query);
    // Returns the authority of an absolute-form target, else the Host field ("" if HTTP/1.0 sent none).
    std::string_view authority() const { return at(authority_begin, authority_size); }

    std::uint32_t method_begin = 0;
    std::uint32_t target_begin = 0;
    std::uint32_t target_size = 0;
    std::uint32_t path_begin = 0;  // path_total 0 means "/"
    std::uint32_t path_total = 0;  // path and query
    std::uint32_t path_size = 0;
    const char* other_path = nullptr;  // set by replace_path()
    std::uint32_t authority_begin = 0;
    std::uint32_t authority_size = 0;
    std::uint16_t method_size = 0;
    Method method = Method::kGet;
    bool absolute_form = false;
    bool expects_continue = false;
};

// Some upstreams read the body of such a request as the next request, or stop responding after it. So no
// request may follow on the same connection (RFC 9110 section 9.3.1).
inline bool has_unexpected_body(const RequestHead& head) {
    return head.framing != Framing::kNone && (is_safe(head.method) || head.method == Method::kDelete);
}

// Detects NTLM and Negotiate (RFC 4559). Servers apply such a login to all later requests of the connection.
bool authenticates_connection(const RequestHead& head);

// Statuses from 600 to 999 have a meaning only for the application, so they say nothing about its health.
inline bool is_server_error(int status) {
    return status >= 500 && status <= 599;
}

struct ResponseHead : Head {
    std::string_view reason() const { return at(reason_begin, reason_size); }

    int status = 0;
    std::uint32_t reason_begin = 0;
    std::uint32_t reason_size = 0;
};

// Calls f(name, value) for each parameter, undecoded, until f returns false. Without '=' there is no value.
template <typename F>
void for_each_parameter(std::string_view query, F&& f) {
    while (!query.empty()) {
        const std::string_view pair = take_until(query, '&');
        const std::size_t equals = pair.find('=');
        std::optional<std::string_view> value;
        if (equals != std::string_view::npos) value = pair.substr(equals + 1);
        if (!f(pair.substr(0, equals), value)) return;
    }
}
// Returns the value of the first parameter with this name: empty without '=', nullopt if absent.
std::optional<std::string_view> query_value(std::string_view query, std::string_view name);

// The standard reason phrase, "Unknown" for others.
std::string_view reason_phrase(int status);

// Owns the two blocks of a head, so that the head can outlive the parser's buffers.
class HeadStorage {
  public:
    // Copies the blocks and points the head at the copies. Reuses its memory.
    void keep(Head& head);
    void clear_if_larger_than(std::size_t bytes_max);
    std::size_t capacity() const { return capacity_; }

  private:
    std::unique_ptr<char[]> block_;
    std::size_t capacity_ = 0;
};

}  // namespace outrider::http
