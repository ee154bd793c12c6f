#include "base/http/message.h"

#include <array>
#include <cstring>
#include <initializer_list>
#include <optional>
#include <utility>

#include "base/bytes.h"
#include "base/cgi_name.h"

namespace outrider::http {

namespace {

// ORing a word with this mask sets bit 0x20 in each byte, which lowercases eight letters at once. Two masked
// words can therefore be compared without regard to case. The known names contain only letters and '-', and
// no other byte that is valid in a header name turns into one of those. So the mask causes no false matches.
constexpr std::uint64_t kLowerBits = 0x2020202020202020u;

std::uint64_t load(const char* p, std::size_t size) {
    std::uint64_t w = 0;
    std::memcpy(&w, p, size);
    return w;
}

// Holds the first and last eight bytes of a name, which overlap if it is shorter than 16 bytes. For a name
// shorter than eight bytes, `first` holds both its start and its end, and `last` is 0.
struct Words {
    std::uint64_t first = 0;
    std::uint64_t last = 0;
    bool operator==(const Words&) const = default;
};

// Requires n >= 2.
Words words(const char* p, std::size_t n) {
    if (n >= 8) return {load(p, 8) | kLowerBits, load(p + n - 8, 8) | kLowerBits};
    if (n >= 4) return {(load(p, 4) | load(p + n - 4, 4) << 32) | kLowerBits, 0};
    return {(load(p, 2) | load(p + n - 2, 2) << 32) | kLowerBits, 0};
}

struct Known {
    Words words;
    FieldId id = FieldId::kOther;
};

// A block of this size fits typical headers, so a pooled HeadStorage rarely allocates again.
constexpr std::size_t kHeadBlockMin = 768;

constexpr std::size_t kKnownSizeMax = 17;
constexpr std::size_t kKnownPerSize = 3;

// The table is indexed by name length. `Words` covers at most 16 bytes, so field_id() checks the middle byte
// of a 17-byte name separately.
struct KnownTable {
    std::array<std::array<Known, kKnownPerSize>, kKnownSizeMax + 1> by_size;
    KnownTable() {
        for (const auto& [name, id] : std::initializer_list<std::pair<std::string_view, FieldId>>{
                 {"te", FieldId::kTe},
                 {"via", FieldId::kVia},
                 {"host", FieldId::kHost},
                 {"date", FieldId::kDate},
                 {"proxy", FieldId::kProxy},
                 {"accept", FieldId::kAccept},
                 {"cookie", FieldId::kCookie},
                 {"expect", FieldId::kExpect},
                 {"upgrade", FieldId::kUpgrade},
                 {"trailer", FieldId::kTrailer},
                 {"connection", FieldId::kConnection},
                 {"keep-alive", FieldId::kKeepAlive},
                 {"tracestate", FieldId::kTracestate},
                 {"traceparent", FieldId::kTraceparent},
                 {"content-type", FieldId::kContentType},
                 {"x-request-id", FieldId::kXRequestId},
                 {"content-length", FieldId::kContentLength},
                 {"x-forwarded-for", FieldId::kXForwardedFor},
                 {"x-forwarded-host", FieldId::kXForwardedHost},
                 {"proxy-connection", FieldId::kProxyConnection},
                 {"transfer-encoding", FieldId::kTransferEncoding},
                 {"x-forwarded-proto", FieldId::kXForwardedProto}}) {
            for (Known& slot : by_size[name.size()]) {
                if (slot.id != FieldId::kOther) continue;
                slot = {words(name.data(), name.size()), id};
                break;
            }
        }
    }
};
const KnownTable known_table;

constexpr std::string_view kClientAddressFields[] = {"cf-connecting-ip",
                                                     "cf-connecting-ipv6",
                                                     "cf-pseudo-ipv4",
                                                     "client-ip",
                                                     "cloudfront-viewer-address",
                                                     "fastly-client-ip",
                                                     "fly-client-ip",
                                                     "forwarded-for",
                                                     "proxy-client-ip",
                                                     "true-client-ip",
                                                     "wl-proxy-client-ip",
                                                     "x-appengine-user-ip",
                                                     "x-azure-clientip",
                                                     "x-azure-socketip",
                                                     "x-client-ip",
                                                     "x-cluster-client-ip",
                                                     "x-envoy-external-address",
                                                     "x-forwarded",
                                                     "x-original-for",
                                                     "x-original-forwarded-for",
                                                     "x-originating-ip",
                                                     "x-proxyuser-ip",
                                                     "x-real-ip",
                                                     "x-remote-addr",
                                                     "x-remote-ip",
                                                     "x-true-client-ip"};

constexpr std::uint32_t last_byte_bit(std::string_view name) {
    return std::uint32_t{1} << (name.back() & 31);  // ignores case
}

// A quick filter for is_client_address_field(). The array is indexed by name length. Each element is a
// bitmask of the last characters of the names in kClientAddressFields that have that length. This filter
// rules out nearly every other name without a string comparison.
constexpr auto kClientAddressEndings = [] {
    std::array<std::uint32_t, 32> endings{};
    for (const std::string_view name : kClientAddressFields)
        endings[name.size()] |= last_byte_bit(name);
    return endings;
}();

}  // namespace

FieldId field_id(std::string_view name) {
    if (name.size() <= kKnownSizeMax && name.size() >= 2) {
        const Words key = words(name.data(), name.size());
        for (const Known& known : known_table.by_size[name.size()]) {
            if (known.words != key) continue;
            // The ninth of 17 bytes is in neither word, so it is compared separately.
            if (name.size() == 17 && (name[8] | 0x20) != (known.id == FieldId::kTransferEncoding ? '-' : 'd'))
                continue;
            return known.id;
        }
    }

    if (name.size() > 9 && (name[0] | 0x20) == 'o' && iequals(name.substr(0, 9), "outrider-")) {
        return FieldId::kOutrider;
    }
    return FieldId::kOther;
}

bool is_client_address_field(std::string_view name) {
    if (name.empty() || name.size() >= kClientAddressEndings.size()) return false;
    if ((kClientAddressEndings[name.size()] & last_byte_bit(name)) == 0) return false;
    return std::any_of(std::begin(kClientAddressFields), std::end(kClientAddressFields),
                       [&](std::string_view known) { return iequals(name, known); });
}

bool is_forwarding_field(std::string_view name) {
    constexpr std::string_view kForwarded = "x-forwarded-";
    return iequals(name.substr(0, kForwarded.size()), kForwarded) || is_client_address_field(name) ||
           iequals(name, "forwarded");
}

bool imitates_known_field(std::string_view name) {
    static constexpr auto kFolds = [] {
        std::array<bool, 256> folds{};
        for (std::size_t byte = 0; byte < folds.size(); ++byte)
            folds[byte] = byte != '-' && cgi_folded(static_cast<char>(byte)) == '-';
        return folds;
    }();
    const auto folds = [](char c) { return kFolds[static_cast<unsigned char>(c)]; };
    if (std::none_of(name.begin(), name.end(), folds)) return false;

    // gunicorn treats these two headers as CGI variables, and would then serve a different path from the one
    // that was routed.
    if (iequals(name, "SCRIPT_NAME") || iequals(name, "PATH_INFO")) return true;

    // Copy to the stack to avoid an allocation. A name that does not fit can safely be truncated: it is too
    // long to equal a known name, so only a prefix such as "x-forwarded-" can match.
    std::array<char, 2 * kKnownSizeMax> folded{};
    name = name.substr(0, folded.size());
    std::transform(name.begin(), name.end(), folded.begin(), cgi_folded);
    const std::string_view known(folded.data(), name.size());
    return field_id(known) != FieldId::kOther || is_forwarding_field(known);
}

bool authenticates_connection(const RequestHead& head) {
    return std::any_of(head.all().begin(), head.all().end(), [&](const FieldRef& f) {
        if (!iequals(head.name(f), "Authorization") && !iequals(head.name(f), "Proxy-Authorization"))
            return false;
        const std::string_view value = head.value(f);
        return iequals(value.substr(0, 4), "NTLM") || iequals(value.substr(0, 9), "Negotiate");
    });
}

FieldRef* Head::find(FieldId id) const {
    for (FieldRef& f : all()) {
        if (f.id == id && !f.dropped) return &f;
    }
    return nullptr;
}

FieldRef* Head::find(std::string_view wanted) const {
    for (FieldRef& f : all()) {
        if (f.name_size == wanted.size() && !f.dropped && iequals(name(f), wanted)) return &f;
    }
    return nullptr;
}

std::string_view Head::value_of(FieldId id) const {
    const FieldRef* f = find(id);
    return f != nullptr ? value(*f) : std::string_view();
}

std::string_view Head::value_of(std::string_view wanted) const {
    const FieldRef* f = find(wanted);
    return f != nullptr ? value(*f) : std::string_view();
}

std::string_view RequestHead::path_and_query() const {
    if (other_path != nullptr) return {other_path, path_total};
    return path_total == 0 ? std::string_view("/") : at(path_begin, path_total);
}

void RequestHead::replace_path(std::string_view text) {
    other_path = text.data();
    path_total = static_cast<std::uint32_t>(text.size());
    path_size = static_cast<std::uint32_t>(std::min(text.find('?'), text.size()));
}

std::string_view RequestHead::query() const {
    const std::string_view all = path_and_query();
    return path_size < all.size() ? all.substr(path_size + 1) : std::string_view();
}

void HeadStorage::keep(Head& head) {
    const std::size_t fields_size = head.field_count * sizeof(FieldRef);
    const std::size_t needed = fields_size + head.bytes_size;
    if (needed > capacity_) {
        capacity_ = std::max(needed, kHeadBlockMin);
        block_ = std::make_unique_for_overwrite<char[]>(capacity_);
    }

    if (fields_size != 0) std::memcpy(block_.get(), head.fields, fields_size);
    if (head.bytes_size != 0) std::memcpy(block_.get() + fields_size, head.bytes, head.bytes_size);
    head.fields = reinterpret_cast<FieldRef*>(block_.get());
    head.bytes = block_.get() + fields_size;
}

void HeadStorage::clear_if_larger_than(std::size_t bytes_max) {
    if (capacity_ <= bytes_max) return;
    block_.reset();
    capacity_ = 0;
}

std::optional<std::string_view> query_value(std::string_view query, std::string_view name) {
    std::optional<std::string_view> found;
    for_each_parameter(query, [&](std::string_view each, std::optional<std::string_view> value) {
        if (each == name) found = value.value_or("");
        return !found;
    });
    return found;
}

std::string_view reason_phrase(int status) {
    static constexpr std::pair<int, std::string_view> kPhrases[] = {
        {100, "Continue"},
        {101, "Switching Protocols"},
        {103, "Early Hints"},
        {200, "OK"},
        {201, "Created"},
        {202, "Accepted"},
        {204, "No Content"},
        {206, "Partial Content"},
        {301, "Moved Permanently"},
        {302, "Found"},
        {303, "See Other"},
        {304, "Not Modified"},
        {307, "Temporary Redirect"},
        {308, "Permanent Redirect"},
        {400, "Bad Request"},
        {401, "Unauthorized"},
        {403, "Forbidden"},
        {404, "Not Found"},
        {405, "Method Not Allowed"},
        {408, "Request Timeout"},
        {409, "Conflict"},
        {410, "Gone"},
        {411, "Length Required"},
        {412, "Precondition Failed"},
        {413, "Content Too Large"},
        {414, "URI Too Long"},
        {415, "Unsupported Media Type"},
        {417, "Expectation Failed"},
        {421, "Misdirected Request"},
        {422, "Unprocessable Content"},
        {425, "Too Early"},
        {426, "Upgrade Required"},
        {428, "Precondition Required"},
        {429, "Too Many Requests"},
        {431, "Request Header Fields Too Large"},
        {500, "Internal Server Error"},
        {501, "Not Implemented"},
        {502, "Bad Gateway"},
        {503, "Service Unavailable"},
        {504, "Gateway Timeout"},
        {505, "HTTP Version Not Supported"},
    };
    for (const auto& [known, phrase] : kPhrases) {
        if (known == status) return phrase;
    }
    return "Unknown";
}

}  // namespace outrider::http
