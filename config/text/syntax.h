// Parses the small grammars inside string values: names, addresses, header fields and paths. No function
// reads a file or resolves a name.
//
// Each parse function returns the parsed value, or an error that says what was expected. The caller puts the
// key and its position in front of that error.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "config/text/values.h"

namespace outrider::config {

// Accepts the name of a listener, route, cluster, store or group: [A-Za-z0-9_.-]{1,64}.
Result<std::string> parse_name(std::string_view text);

// Works like parse_name(), but allows 253 characters, so that each host name fits.
Result<std::string> parse_node_name(std::string_view text);

// Accepts a header value of up to 8 KiB, without control bytes other than tab, and without white space at its
// ends. The text first passes through bare_secret() (base/secret.h).
Result<std::string> parse_header_value(std::string_view text);

// Accepts the name of a header that header rules may change: any but Host and those of is_framing_field().
Result<std::string> parse_rule_header(std::string_view text);

// Returns whether the header is hop-by-hop or frames the message, such as Connection or Content-Length.
// Outrider writes these headers itself. Letter case is ignored.
bool is_framing_field(std::string_view name);

// Accepts any header name: a token (RFC 9110 section 5.6.2) of up to 256 bytes.
Result<std::string> parse_header_name(std::string_view text);

// Accepts a well-known method in upper case, except CONNECT, which outrider does not forward.
Result<std::string> parse_method(std::string_view text);

// Accepts a host without a port: IPv4, IPv6 or a DNS name. Optional IPv6 brackets are removed.
Result<std::string> parse_host(std::string_view text);

// Returns true for "localhost", "::1" and the IPv4 addresses of 127.0.0.0/8.
bool is_loopback(std::string_view host);

// Returns true for "0.0.0.0" and "::", on which a listener accepts connections to every address.
bool is_wildcard(std::string_view host);

// Returns whether a connection to `host` stays on this machine or pod. That is true for a Unix socket, for
// loopback, and for a wildcard address, which the kernel connects to loopback.
bool is_local_destination(std::string_view host);

// Returns whether other machines or pods can reach a listener on `host`. A wildcard address allows that, so
// this is not the opposite of is_local_destination().
bool accepts_remote_clients(std::string_view host);

// Accepts "host:port", with a port from 1 to 65535.
Result<HostPort> parse_host_port(std::string_view text);

// Accepts "host:port", or a host alone, which gets `port`.
Result<HostPort> parse_host_port_or(std::string_view text, std::uint16_t port);

// Accepts "host:port" or "unix:/path". The latter is stored whole as the host, with port 0.
Result<HostPort> parse_endpoint(std::string_view text);

// Returns whether `host` begins with "unix:".
bool is_unix_socket(std::string_view host);

// Accepts "host:port", also as a URL with http:// or https://.
Result<ControlEndpoint> parse_control_endpoint(std::string_view text);

// Accepts an IP literal or "localhost", with a port from 0 to 65535.
Result<HostPort> parse_listen(std::string_view text);

// Accepts what parse_listen() does, and "unix:/path".
Result<HostPort> parse_listen_or_unix(std::string_view text);

// Accepts a Host value (host or host:port, IPv6 in brackets), and returns it as written.
Result<std::string> parse_authority(std::string_view text);

// Accepts match.host, without a port, and lower-cases it. "*.example.com" matches every sub-domain.
Result<std::string> parse_host_pattern(std::string_view text);

// Accepts a request path: visible ASCII that begins with '/', without query or fragment.
Result<std::string> parse_path(std::string_view text);

// Accepts what parse_path() does, with an optional query. No error quotes the query.
Result<std::string> parse_path_and_query(std::string_view text);

// Accepts the path of a file. The path must contain a '/', and must not end with one.
Result<std::string> parse_file_path(std::string_view text);

// Accepts the path of a directory, which must contain a '/'. Trailing slashes are removed.
Result<std::string> parse_directory(std::string_view text);

// Each of these parses a Selector (values.h) for one setting, and accepts only the kinds beside it.
Result<Selector> parse_hash_key(std::string_view text);     // all but credentials and json
Result<Selector> parse_ranges_key(std::string_view text);   // header, query, path:N
Result<Selector> parse_rate_key(std::string_view text);     // header, source, caller
Result<Selector> parse_scope_entry(std::string_view text);  // credentials, header, query, source, caller
Result<Selector> parse_key_part(std::string_view text);     // header, query, json

// Returns the text that parses to `selector`. The spelling must never change, because the stored digests of
// idempotency keys are computed from it.
std::string to_string(const Selector& selector);

// Accepts "SERVICE[.NAMESPACE]:PORT", which names a port of a Kubernetes Service by its name or number.
Result<ServicePort> parse_service_port(std::string_view text);

// Accepts "dns:NAME:PORT", "registry:SERVICE", "gossip:SERVICE" or "kubernetes:SERVICE[.NAMESPACE]:PORT".
Result<Discover> parse_discover(std::string_view text);
std::string to_string(const Discover& discover);

// Accepts an element of retry.on: connect, reset, timeout, 5xx or a status from 400 to 599.
Result<std::string> parse_retry_condition(std::string_view text);

// Combines elements that parse_retry_condition() has accepted. "connect" has no effect.
RetryOn retry_on(const std::vector<std::string>& conditions);

// Reverses retry_on(). The conditions come in a fixed order, and each comes once.
std::vector<std::string> conditions_of(const RetryOn& on);

// Each of these grammars belongs to one key, whose declaration in config/settings/ says what is accepted.
Result<std::string> parse_any_text(std::string_view text);
Result<std::string> parse_optional_node_name(std::string_view text);
Result<std::string> parse_access_log(std::string_view text);
Result<std::string> parse_pem_path(std::string_view text);
Result<std::string> parse_scheme(std::string_view text);
Result<std::string> parse_json_pointer(std::string_view text);
Result<std::string> parse_member_name(std::string_view text);
Result<std::string> parse_cookie_name(std::string_view text);
Result<std::string> parse_key_header(std::string_view text);
Result<std::string> parse_keyed_method(std::string_view text);
Result<std::string> parse_not_executed(std::string_view text);
Result<std::string> parse_expected_status(std::string_view text);
Result<std::string> parse_policy_url(std::string_view text);
Result<std::string> parse_key_prefix(std::string_view text);
Result<std::string> parse_grpc_service(std::string_view text);
Result<std::string> parse_secret(std::string_view text);
Result<std::string> parse_public_key(std::string_view text);
Result<std::string> parse_control_prefix(std::string_view text);

// Returns the shortest text that parses to `value`. Magnitudes from 0.001 to below 1e16 get no exponent.
std::string number_text(double value);

}  // namespace outrider::config
