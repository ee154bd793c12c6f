// Writes the fields that describe the proxy and the client: Via (RFC 9110 section 7.6.3), X-Forwarded-*, Host
// and Date.
//
// An untrusted peer's forwarding fields and Outrider-* are dropped, so that the application can trust what it
// reads. A load balancer passes on most fields of its clients, so only the two that it writes itself are
// trusted: X-Forwarded-For and X-Forwarded-Proto. Outrider-Caller and Outrider-Claim are always dropped:
// only a certificate names a caller, and only the sidecar that claims a key writes its claim.
//
// The forwarding fields of a peer in pass_forwarded stay as they came, but are not trusted. A member tells
// its leader so in Outrider-Passed.
#include <algorithm>
#include <optional>
#include <string>

#include "base/bytes.h"
#include "base/http/date.h"
#include "base/http/field_names.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

// A request may pass one sidecar several times on purpose (out through one listener, in through another).
// This many passes indicate a routing loop.
constexpr unsigned kPassesMax = 8;

std::string_view own_scheme(const Context& c) {
    return c.secured ? std::string_view("https") : std::string_view("http");
}

constexpr std::string_view kPortField = "X-Forwarded-Port";

// Returns the port that the client used. Without X-Forwarded-Port, Tomcat assumes the scheme's default port.
std::string_view client_port(const Context& c, std::string_view hosts) {
    const std::string_view host = trim_ows(hosts.substr(0, hosts.find(',')));
    const std::size_t colon = host.find_last_not_of("0123456789");
    if (colon != std::string_view::npos && host[colon] == ':' && colon + 1 < host.size())
        return host.substr(colon + 1);
    return client_scheme(c) == "https" ? "443" : "80";
}

class Forwarding final : public Filter {
    FilterStatus on_request(Context& c) const override {
        std::size_t forwarded_for = 0;  // bytes kept, with separators
        bool passed = false;
        // The peer is looked up only when a forwarding field is found.
        const auto pass = [&](const http::FieldRef& f) { return passed = passed || is_passed(c, f); };
        bool has_proto = false;
        bool has_port = false;
        std::optional<std::string_view> forwarded_host;
        unsigned passes = 0;
        for (http::FieldRef& f : c.request->all()) {
            switch (f.id) {
                case http::FieldId::kHost:
                    f.dropped = true;
                    break;
                case http::FieldId::kOutrider:
                    if (is_session_for_next_hop(c, f)) break;
                    f.dropped |= !c.trusted() || is_guard_field(c, f) ||
                                 iequals(c.request->name(f), http::kCallerField) ||
                                 iequals(c.request->name(f), http::kClaimField);
                    break;
                case http::FieldId::kXForwardedFor:
                    if (keep_address_or_scheme(c, f, pass(f)))
                        forwarded_for += c.request->value(f).size() + 2;
                    break;
                case http::FieldId::kXForwardedProto:
                    has_proto |= keep_address_or_scheme(c, f, pass(f));
                    break;
                case http::FieldId::kVia:
                    passes += count_via_hops(c.request->value(f), c.node->name);
                    break;
                case http::FieldId::kXForwardedHost:
                    f.dropped |= !pass(f) && !c.trusted();
                    if (!f.dropped && !forwarded_host) forwarded_host = c.request->value(f);
                    break;
                default:
                    if (!http::is_forwarding_field(c.request->name(f))) break;
                    f.dropped |= !pass(f) && !c.trusted();
                    has_port |= !f.dropped && iequals(c.request->name(f), kPortField);
                    break;
            }
        }
        if (passes >= kPassesMax) return Refuse{Refusal::kLoop};
        append_peer(c, forwarded_for, passed);
        if (passed && c.to_member) c.edits.added.add(http::kPassedField, client_scheme(c));
        // A new field could contradict a passed one. It is added only if outrider hides TLS or the Host.
        if (!has_proto && (!passed || (!c.to_member && client_scheme(c) == "https")))
            c.edits.added.add("X-Forwarded-Proto", client_scheme(c));
        if (!c.caller.empty()) c.edits.added.add(http::kCallerField, c.caller);
        if (const std::string_view host = forwarded_host.value_or(c.request->authority()); !host.empty()) {
            if (!forwarded_host && (!passed || !c.route->rewrite.host.empty()))
                c.edits.added.add("X-Forwarded-Host", host);
            // The leader derives the port, because only its route has the header rules.
            if (!has_port && !passed && !c.to_member) c.edits.added.add(kPortField, client_port(c, host));
        }
        c.edits.added.add("Via", via(c, *c.request));
        c.authority = c.request->authority();
        c.target = c.request->path_and_query();
        const http::Method method = c.request->method;
        if (method != http::Method::kOptions && method != http::Method::kTrace) return Continue{};
        // RFC 9112 section 3.2.4: the last proxy turns "http://host" without a path into "*".
        if (method == http::Method::kOptions && c.request->absolute_form && c.request->path_total == 0)
            c.target = "*";
        return max_forwards(c);
    }

    // RFC 9110 section 7.6.2: at 0 the proxy responds as the final recipient; otherwise it decrements.
    static FilterStatus max_forwards(Context& c) {
        http::FieldRef* field = c.request->find("Max-Forwards");
        if (field == nullptr) return Continue{};
        const std::string_view value = c.request->value(*field);
        std::uint64_t left = 0;
        for (const char digit : value) {
            if (!ascii_digit(digit) || left > 1'000'000) return Continue{};  // invalid or too large
            left = left * 10 + static_cast<std::uint64_t>(digit - '0');
        }
        if (left == 0) {
            // TRACE would show the caller the fields that others added to its request.
            return LocalResponse{c.request->method == http::Method::kOptions ? 204 : 501, {}, {}, {}};
        }
        field->dropped = true;
        c.edits.added.add("Max-Forwards", c.arena->join({std::to_string(left - 1)}));
        return Continue{};
    }

    // Appends the peer's address to X-Forwarded-For. A local proxy's address would make every client look
    // local.
    static void append_peer(Context& c, std::size_t bytes, bool passed) {
        // A member always appends the address, because the leader takes the last entry as the peer.
        const bool omits =
            passed && !c.to_member && config::any_contains(config::local_networks(), c.peer_ip);
        if (!c.from_member) {
            if (!omits)
                c.edits.added.add("X-Forwarded-For", bytes == 0 ? c.peer_ip : joined_forwarded_for(c, bytes));
        } else if (http::FieldRef* const field =
                       omits ? c.request->find(http::FieldId::kXForwardedFor) : nullptr) {
            field->dropped = true;
            const std::string_view list = c.request->value(*field);
            if (const std::size_t comma = list.rfind(','); comma != std::string_view::npos)
                c.edits.added.add("X-Forwarded-For", list.substr(0, comma));
        }
    }

    // Joins the X-Forwarded-For lines that are kept and the peer's address into one list.
    static std::string_view joined_forwarded_for(Context& c, std::size_t bytes) {
        char* const text = c.arena->take(bytes + c.peer_ip.size());
        char* at = text;
        for (http::FieldRef& f : c.request->all()) {
            if (f.id != http::FieldId::kXForwardedFor || f.dropped) continue;
            const std::string_view value = c.request->value(f);
            at = std::copy(value.begin(), value.end(), at);
            *at++ = ',';
            *at++ = ' ';
            f.dropped = true;
        }
        at = std::copy(c.peer_ip.begin(), c.peer_ip.end(), at);
        return {text, static_cast<std::size_t>(at - text)};
    }

    // Counts the entries of a Via list (RFC 9110 section 7.6.3) that were received by `name`.
    static unsigned count_via_hops(std::string_view list, std::string_view name) {
        unsigned times = 0;
        for_each_list_element(list, [&](std::string_view entry) {
            const std::size_t space = entry.find(' ');
            entry = space == std::string_view::npos ? std::string_view() : trim_ows(entry.substr(space));
            times += static_cast<unsigned>(entry.substr(0, entry.find(' ')) == name);
        });
        return times;
    }

    // Any client may send a session, and a guarded route further on needs it. The quorum's field of the same
    // name has no dot.
    static bool is_session_for_next_hop(const Context& c, const http::FieldRef& f) {
        if (!iequals(c.request->name(f), http::kSessionField)) return false;
        return c.route->leader_guard.empty() && c.request->value(f).find('.') != std::string_view::npos;
    }

    // Only a leader guard may set these fields on a guarded route.
    static bool is_guard_field(const Context& c, const http::FieldRef& f) {
        const std::string_view name = c.request->name(f);
        return iequals(name, http::kMemberField) || iequals(name, http::kPassedField) ||
               (!c.route->leader_guard.empty() &&
                (iequals(name, http::kFencingTokenField) || iequals(name, http::kPartitionField) ||
                 iequals(name, http::kSessionField)));
    }

    static bool keep_address_or_scheme(Context& c, http::FieldRef& f, bool passed) {
        if (!passed && !c.trusts_address_and_scheme()) f.dropped = c.dropped_forwarding = true;
        return !f.dropped;
    }

    // Returns "1.1 name": the protocol version of the received message, and this node's name.
    static std::string_view via(const Context& c, const http::Head& head) {
        return c.arena->join({head.http2 ? "2 " : head.version_minor == 0 ? "1.0 " : "1.1 ", c.node->name});
    }

    void on_response(Context& c) const override {
        if (c.response != nullptr) {
            c.response_fields.add("Via", via(c, *c.response));
            if (c.response->find(http::FieldId::kDate) != nullptr) return;
        }
        c.response_fields.add("Date", http::http_date(c.received.unix_seconds()));
    }
};

}  // namespace

// The first element of a list is the outermost proxy's.
std::string_view client_scheme(const Context& c) {
    if (!c.member_scheme.empty()) return c.member_scheme == "https" ? "https" : "http";
    if (!c.trusts_address_and_scheme()) return own_scheme(c);
    const std::string_view forwarded = c.request->value_of(http::FieldId::kXForwardedProto);
    if (forwarded.empty()) return own_scheme(c);
    return iequals(trim_ows(forwarded.substr(0, forwarded.find(','))), "https") ? "https" : "http";
}

bool is_passed(const Context& c, const http::FieldRef& f) {
    if (f.dropped || !http::is_forwarding_field(c.request->name(f))) return false;
    if (c.trusted()) return !c.member_scheme.empty();
    return c.listener->pass_forwarded || config::any_contains(c.listener->passed_networks, c.peer_ip);
}

std::unique_ptr<const Filter> make_forwarding() {
    return std::make_unique<Forwarding>();
}

}  // namespace outrider::filters
