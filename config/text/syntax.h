// Parses the small grammars inside string values: names, addresses, header fields, paths. Pure. Each error is
// a sentence that says what is expected.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"
#include "config/text/values.h"

namespace outrider::config {

// Listeners, routes and clusters are named [A-Za-z0-9_.-]{1,64}. A node's name may have 253 characters.
Result<std::string> parse_name(std::string_view text);
Result<std::string> parse_node_name(std::string_view text);

// A field value has no control bytes except tab, and no white space at its ends.
Result<std::string> parse_header_value(std::string_view text);
// Header rules may change any field except framing fields, hop-by-hop fields and Host.
Result<std::string> parse_rule_header(std::string_view text);
// Says whether the field describes the connection or the framing, which outrider writes itself. Ignores case.
bool is_framing_field(std::string_view name);
// Accepts any field name, e.g. for a match.
Result<std::string> parse_header_name(std::string_view text);

// Accepts an upper-case method that outrider forwards, which excludes CONNECT.
Result<std::string> parse_method(std::string_view text);

// Accepts a host without a port: IPv4, IPv6 or a DNS name. Optional IPv6 brackets are removed.
Result<std::string> parse_host(std::string_view text);
bool is_ip_literal(std::string_view host);  // without brackets
// Accepts "localhost", "::1" and the IPv4 addresses of 127.0.0.0/8.
bool is_loopback(std::string_view host);
// Says whether a listener on this host accepts connections to every address.
bool is_wildcard(std::string_view host);
// Accepts "host:port", with a port from 1 to 65535.
Result<HostPort> parse_host_port(std::string_view text);
// Accepts "host:port", or a host alone, which gets `port`.
Result<HostPort> parse_host_port_or(std::string_view text, std::uint16_t port);
// Accepts "host:port" or "unix:/path". The latter is stored whole as the host, with port 0.
Result<HostPort> parse_endpoint(std::string_view text);
bool is_unix_socket(std::string_view host);
// Accepts "host:port", also as a URL with http:// or https://.
Result<QuorumEndpoint> parse_quorum_endpoint(std::string_view text);
// Accepts an IP literal or "localhost", with a port from 0 to 65535.
Result<HostPort> parse_listen(std::string_view text);
Result<HostPort> parse_listen_or_unix(std::string_view text);  // or "unix:/path"
// Accepts a Host value (host or host:port, IPv6 in brackets), and returns it as written.
Result<std::string> parse_authority(std::string_view text);
// Accepts match.host, without a port, and lower-cases it. "*.example.com" matches every sub-domain.
Result<std::string> parse_host_pattern(std::string_view text);

// Accepts a request path: visible ASCII that begins with '/', without query or fragment.
Result<std::string> parse_path(std::string_view text);
Result<std::string> parse_path_and_query(std::string_view text);
// These two accept file system paths.
Result<std::string> parse_file_path(std::string_view text);
Result<std::string> parse_directory(std::string_view text);  // strips trailing '/'

// Selectors have one grammar. Each setting accepts the kinds that make sense for it, and its error lists
// them.
Result<Selector> parse_hash_key(std::string_view text);     // all but credentials and json
Result<Selector> parse_ranges_key(std::string_view text);   // header, query, path:N
Result<Selector> parse_rate_key(std::string_view text);     // header, source, caller
Result<Selector> parse_scope_entry(std::string_view text);  // credentials, header, query, source, caller
Result<Selector> parse_key_part(std::string_view text);     // header, query, json
// Returns the text that parses to `selector`. Stored digests of idempotency keys contain this text.
std::string to_string(const Selector& selector);

Result<ServicePort> parse_service_port(std::string_view text);
Result<Discover> parse_discover(std::string_view text);
std::string to_string(const Discover& discover);

// Accepts an element of retry.on: connect, reset, timeout, 5xx or a status from 400 to 599.
Result<std::string> parse_retry_condition(std::string_view text);
// retry_on() combines elements that parse_retry_condition() accepted. conditions_of() lists them again, in a
// fixed order, each once.
RetryOn retry_on(const std::vector<std::string>& conditions);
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
Result<std::string> parse_quorum_prefix(std::string_view text);

// Returns the shortest text that parses back to the same number. Everyday magnitudes get no exponent.
std::string number_text(double value);

}  // namespace outrider::config
