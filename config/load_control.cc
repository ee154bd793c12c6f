// Loads the file of a control-plane node: [control], [tls], [admin] and [log].
#include "config/load_control.h"

#include <algorithm>

#include "base/contains.h"
#include "base/process_limits.h"
#include "config/resources.h"
#include "config/text/diagnostics.h"
#include "config/text/document.h"
#include "config/text/field_reader.h"
#include "config/text/reader.h"
#include "config/text/source.h"
#include "config/text/syntax.h"
#include "config/text/variables.h"

namespace outrider::config {
namespace {

constexpr std::string_view kNodeKeys[] = {"data", "api_listen", "peer_listen", "peers", "join"};
constexpr std::string_view kNodeSections[] = {"control", "tls", "admin", "log"};

void read_peers(TableReader& control, ControlSettings& out) {
    control.for_each_key("peers", kPeersMax, [&](TableReader& peers, const std::string& name) {
        HostPort address;
        if (!peers.parsed(name, address, parse_host_port)) return;
        if (const auto ok = parse_name(name); !ok) {
            peers.error(name, ok.error().message);
            return;
        }
        for (const auto& [other, taken] : out.peers) {
            if (taken == address) peers.error(name, "has the same address as " + other);
        }
        out.peers.emplace(name, std::move(address));
    });
}

// Returns whether listening on both addresses would conflict.
bool collide(const HostPort& a, const HostPort& b) {
    return a.port == b.port && a.port != 0 &&
           (a.host == b.host || is_wildcard(a.host) || is_wildcard(b.host));
}

void check_control_table(TableReader& control, const ControlSettings& out) {
    if (out.heartbeat * 2 > out.election_timeout)
        control.error(control.has("heartbeat") ? "heartbeat" : "election_timeout",
                      "heartbeat must be at most half of election_timeout");
    if (!out.peers.empty() && !out.peers.contains(out.name))
        control.error("peers", "does not list this node, " + out.name + " (control.name)");
    if (out.join && out.peers.size() < 2)
        control.error("join",
                      "needs control.peers: this node and at least one member of the cluster to join");
    if (collide(out.api_listen, out.peer_listen))
        control.error("peer_listen", "is the same address as api_listen");

    if (!is_loopback(out.peer_listen.host)) return;
    for (const auto& [name, address] : out.peers) {
        if (name == out.name || is_loopback(address.host)) continue;
        // This is only a warning, because the remote peer may reach the loopback address through a tunnel.
        control.warning(control.has("peer_listen") ? "peer_listen" : "peers",
                        "peer_listen is " + to_string(out.peer_listen) + ", where " + name + " (" +
                            to_string(address) + ") cannot reach this node");
        return;
    }
}

void read_node_tls(TableReader& control, const std::optional<tls::Files>& files, ControlSettings& out) {
    FieldReader(control).field("tls", out.tls, kTlsModes, {});
    control.list("operators", out.operators, tls::parse_caller_pattern, kCallersCount);

    constexpr std::size_t kPrefixesMax = 64;
    if (std::vector<std::string> given; control.list("prefixes", given, parse_any_text, {1, kPrefixesMax}))
        out.prefixes = std::move(given);

    constexpr std::size_t kServicesMax = 4096;
    control.for_each_key("services", kServicesMax, [&](TableReader& services, const std::string& name) {
        services.list(name, out.services[name], tls::parse_caller_pattern, kCallersCount);
        if (const auto ok = parse_node_name(name); !ok) services.error(name, ok.error().message);
    });
    if (control.has("services") && out.services.empty())
        control.error("services",
                      "is empty; list at least one service. Without this setting, any caller can write the "
                      "keys of any service");
    if (!out.services.empty() && out.operators.empty())
        control.error("services", "needs control.operators: without that list every caller is an operator");

    // `ca` is required in every TLS mode, because peers always present certificates to each other.
    if (out.tls != tls::Mode::kOff && (!files || files->ca.empty()))
        control.error("tls", "needs a [tls] section with certificate, key and ca");
    if (!out.operators.empty() && (out.tls == tls::Mode::kOff || out.tls == tls::Mode::kPublic))
        control.error(
            "operators",
            "needs tls = \"mutual\" or \"optional\", because callers are identified by their certificates");
}

// Reads `secret`, and refuses a node that other machines could use without any authentication.
void read_secret(TableReader& control, ControlSettings& out) {
    FieldReader(control).list("secret", out.secrets, parse_secret, {1, kSecretsMax}, {.or_string = true});
    control.boolean("allow_anonymous", out.allow_anonymous);
    if (control.has("secret") || out.allow_anonymous || out.tls == tls::Mode::kMutual) return;

    const bool api_open = !is_loopback(out.api_listen.host);
    // With tls = "public", an exposed peer port is safe, because peers must still present certificates.
    if (!api_open && (is_loopback(out.peer_listen.host) || out.tls == tls::Mode::kPublic)) return;
    control.error(
        api_open ? "api_listen" : "peer_listen",
        "is not a loopback address, so anyone on the network could change all data. Add one of these to "
        "[control]: secret = \"${OUTRIDER_CONTROL_SECRET}\", tls = \"mutual\", or allow_anonymous = true");
}

void read_control(TableReader& root, const std::string& host, const std::optional<tls::Files>& files,
                  ControlSettings& out) {
    constexpr std::size_t kControlNameMax = 64;
    out.name = usable_host_name(host).substr(0, kControlNameMax);
    if (!root.require_key("control", "[control] with data = \"DIRECTORY\"")) return;
    auto control = root.table("control");
    if (!control) return;

    control->parsed("name", out.name, parse_name);
    if (control->require_key("data", "data = \"/var/lib/outrider/control\""))
        control->parsed("data", out.data, parse_directory);
    control->parsed("cluster", out.cluster, parse_name);
    control->parsed("api_listen", out.api_listen, parse_listen);
    control->parsed("api_address", out.api_address, parse_host_port);
    control->parsed("peer_listen", out.peer_listen, parse_listen);
    read_peers(*control, out);
    control->boolean("join", out.join);
    control->duration("heartbeat", out.heartbeat, {10ms, 10s});
    control->duration("election_timeout", out.election_timeout, {50ms, 1min});
    control->size("segment_bytes", out.segment_bytes, {Bytes{kMiB}, Bytes{kGiB}});
    control->integer<std::uint64_t>("snapshot_entries", out.snapshot_entries, {100, 100'000'000});
    control->size("max_store", out.max_store, {Bytes{kMiB}, Bytes{1024 * kGiB}});
    control->duration("history", out.history, {1s, 87'600h});
    control->integer<std::uint32_t>("max_connections", out.max_connections, {16, 1'000'000});
    control->integer<std::uint32_t>("max_watchers", out.max_watchers, {1, 10'000'000});

    read_node_tls(*control, files, out);
    check_control_table(*control, out);
    read_secret(*control, out);
    control->finish();
}

void read_node_admin(TableReader& root, ControlNodeSettings& out) {
    auto admin = root.table("admin");
    if (!admin) return;
    admin->parsed("listen", out.admin_listen, parse_listen_or_unix);
    if (out.admin_listen && collide(*out.admin_listen, out.control.api_listen))
        admin->error("listen",
                     "is the same address as control.api_listen, which already serves the admin API; remove "
                     "this setting");
    if (out.admin_listen && collide(*out.admin_listen, out.control.peer_listen))
        admin->error("listen", "is the same address as control.peer_listen");
    admin->finish();
}

void read_node_log(TableReader& root, ControlNodeSettings& out) {
    auto log = root.table("log");
    if (!log) return;
    FieldReader(*log).field("level", out.log_level, kLogLevels, {});
    log->finish();
}

}  // namespace

std::map<std::string, HostPort> ControlSettings::initial_members() const {
    if (!peers.empty()) return peers;
    return {{name, peer_listen}};
}

ControlLoadResult parse_control(std::string_view text, const std::string& file_name, const EnvLookup& env,
                                const std::string& host, std::optional<Bytes> memory_limit) {
    ControlLoadResult result;
    Diagnostics diagnostics(file_name);
    Value document = is_text(text, diagnostics) ? parse_document(text, diagnostics) : Value();
    limit_substitutions(document, env, diagnostics);
    if (!diagnostics.has_errors()) {
        ReadContext context{diagnostics, env};
        TableReader root(context, document, "");
        ControlNodeSettings settings;
        settings.control.max_store = fit_max_store(settings.control.max_store, memory_limit);
        FieldReader fields(root);
        describe_tls(fields, settings.tls);
        read_control(root, host, settings.tls, settings.control);
        read_node_admin(root, settings);
        read_node_log(root, settings);
        root.finish();
        if (!diagnostics.has_errors()) result.settings = std::move(settings);
    }
    result.diagnostics = diagnostics.take();
    return result;
}

ControlLoadResult load_control_file(const std::string& path) {
    const Result<std::string> text = read_file(path);
    if (!text) {
        Diagnostics diagnostics(path);
        diagnostics.error({}, "", text.error().message);
        return {.settings = std::nullopt, .diagnostics = diagnostics.take()};
    }
    return parse_control(*text, path, process_environment(), host_name(), memory_limit());
}

bool is_control_file(const std::string& path) {
    const Result<std::string> text = read_file(path);
    if (!text) return false;
    Diagnostics ignored(path);
    if (!is_text(*text, ignored)) return false;
    const Value document = parse_document(*text, ignored);

    const auto one_of = [](const auto& keys) {
        return [&keys](const Member& member) { return contains(keys, member.key); };
    };
    const auto& sections = document.members;
    const auto control = std::find_if(sections.begin(), sections.end(),
                                      [](const Member& member) { return member.key == "control"; });
    if (control == sections.end() || control->value.kind != Value::Kind::kTable) return false;

    const auto& keys = control->value.members;
    return std::any_of(keys.begin(), keys.end(), one_of(kNodeKeys)) ||
           std::all_of(sections.begin(), sections.end(), one_of(kNodeSections));
}

}  // namespace outrider::config
