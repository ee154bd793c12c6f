#include "cli/ctl/ctl.h"

#include <filesystem>
#include <mutex>

#include "base/bytes.h"
#include "base/log.h"
#include "base/secret.h"
#include "base/terminal.h"
#include "base/tls/preshared_key.h"
#include "base/units.h"
#include "base/uv/identity_files.h"
#include "config/text/source.h"
#include "control/client/client.h"

namespace outrider::cli {

namespace {

// Other tools write endpoints as URLs, so ctl accepts that form, too.
std::string_view without_scheme(std::string_view endpoint) {
    if (!endpoint.starts_with("http://") && !endpoint.starts_with("https://")) return endpoint;
    endpoint.remove_prefix(endpoint.find("//") + 2);
    if (!endpoint.empty() && endpoint.back() == '/') endpoint.remove_suffix(1);
    return endpoint;
}

// Takes the private key's path from OUTRIDER_KEY, but only if the value names an existing file. Some sidecars
// keep their secret gossip key in OUTRIDER_KEY. If that value were treated as a path, the error message about
// the missing file could reveal the secret.
tls::Files with_key_from_environment(tls::Files files) {
    const std::optional<std::string> path = config::process_environment()("OUTRIDER_KEY");
    std::error_code ignored;
    if (files.key.empty() && !files.certificate.empty() && path && std::filesystem::exists(*path, ignored))
        files.key = *path;
    return files;
}

// --cacert, --cert and --key have the same names as in etcdctl.
void add_tls_options(CLI::App& ctl, CtlOptions& options) {
    ctl.add_option("--tls", options.tls_mode,
                   "Use TLS with a key derived from the secret (the default with a secret), or plain text")
        ->envname("OUTRIDER_CONTROL_TLS")
        ->check(CLI::IsMember({"secret", "off"}));
    ctl.add_option("--cacert", options.certificates.ca, "Use TLS, and trust the CA certificates in this file")
        ->envname("OUTRIDER_CACERT");
    ctl.add_option("--cert", options.certificates.certificate, "Client certificate file")
        ->envname("OUTRIDER_CERT");
    ctl.add_option("--key", options.certificates.key, "Private key file for --cert (or $OUTRIDER_KEY)");
    ctl.add_option("--server-name", options.server_name,
                   "Expected DNS name or SPIFFE ID of the nodes (default: each endpoint's host)")
        ->envname("OUTRIDER_SERVER_NAME");
}

tls::Options certificate_options(const CtlOptions& options) {
    const tls::Files files = with_key_from_environment(options.certificates);
    if (files.certificate.empty() != files.key.empty() || (!files.key.empty() && files.ca.empty()))
        throw CLI::ValidationError(
            "--cert and --key must be used together, and require --cacert; $OUTRIDER_KEY is used only if it "
            "names a file");
    const auto identity = uv::read_identity(files);
    if (!identity) throw CLI::ValidationError(identity.error().message);
    return {.mode = files.ca.empty() ? tls::Mode::kPublic : tls::Mode::kMutual,
            .identity = *identity,
            .offer = tls::Offer::kHttp1,
            .server_name = options.server_name};
}

// The secret is never passed as an option, because other users can read a command line.
std::vector<std::string> read_secrets(const std::string& secret_file) {
    std::string secret = config::process_environment()("OUTRIDER_CONTROL_SECRET").value_or("");
    if (!secret_file.empty()) {
        const Result<std::string> text = config::read_secret_file(secret_file);
        if (!text) throw CLI::ValidationError("--secret-file", text.error().message);
        secret = *text;
    }
    if (bare_secret(secret).empty()) return {};
    if (const std::string stray = stray_character(secret); !stray.empty())
        print_escaped_line(stderr, "outrider ctl: warning: the secret " + stray);
    return {secret};
}

}  // namespace

CtlOptions::Credentials CtlOptions::credentials() const {
    const std::vector<std::string> secrets = read_secrets(secret_file);
    const bool has_https_endpoint = endpoints.find("https://") != std::string::npos;

    Credentials out;
    if (certificates != tls::Files{} || !server_name.empty() || has_https_endpoint) {
        if (!tls_mode.empty())
            throw CLI::ValidationError(
                "--tls (or $OUTRIDER_CONTROL_TLS) cannot be combined with --cacert, --cert, --key, "
                "--server-name or an https:// endpoint");
        out.tls = certificate_options(*this);
    } else if (!secrets.empty() && tls_mode != "off") {
        out.tls = {.mode = tls::Mode::kSecret, .keys = tls::preshared_keys(secrets)};
    } else if (tls_mode == "secret") {
        throw CLI::ValidationError(
            "--tls secret requires a secret; set $OUTRIDER_CONTROL_SECRET or pass --secret-file");
    }
    out.token_field = client::token_field(secrets, out.tls.mode);

    // The reason for a failed handshake appears only in the log, which init_log() directs to stderr.
    static std::once_flag once;
    if (out.tls.mode != tls::Mode::kOff) std::call_once(once, init_log);
    return out;
}

std::vector<std::string> CtlOptions::endpoint_list() const {
    std::vector<std::string> list;
    for_each_list_element(endpoints,
                          [&](std::string_view element) { list.emplace_back(without_scheme(element)); });
    return list;
}

Duration CtlOptions::timeout_value() const {
    return *parse_duration(timeout);
}

void add_ctl(CLI::App& app, int& code) {
    auto options = std::make_shared<CtlOptions>();
    options->exit_code = &code;
    options->endpoints = "127.0.0.1:2379";
    auto* ctl = app.add_subcommand("ctl",
                                   "Manage the control plane (keys, watches, leases, nodes, backups, "
                                   "rollouts, fleet), or a sidecar's leadership and gossip");
    ctl->require_subcommand(1);
    ctl->fallthrough();  // all its commands inherit this

    ctl->add_option("--endpoints", options->endpoints,
                    "Control-plane nodes, host:port,… (default 127.0.0.1:2379, or $OUTRIDER_ENDPOINTS)")
        ->envname("OUTRIDER_ENDPOINTS")
        ->check([options](const std::string& text) {
            if (text.find('@') != std::string::npos)
                return std::string(
                    "an endpoint cannot contain a user name or password; use --cert and --key, or "
                    "--secret-file");
            CtlOptions given;
            given.endpoints = text;
            return error_message(client::check_endpoints(given.endpoint_list()));
        });
    ctl->add_option("--timeout", options->timeout, "Give up after this long (default 8s)")
        ->check([](const std::string& text) {
            const auto parsed = parse_duration(text);
            if (!parsed) return parsed.error().message;
            return *parsed > Duration(0) ? std::string() : "the timeout must be greater than 0";
        });
    ctl->add_flag("--json", options->json, "Print API responses as JSON, one object per line");
    ctl->add_option(
        "--secret-file", options->secret_file,
        "File containing the control plane's secret (or set $OUTRIDER_CONTROL_SECRET to the secret itself)");
    add_tls_options(*ctl, *options);

    add_ctl_kv(*ctl, options);
    add_ctl_watch(*ctl, options);
    add_ctl_lease(*ctl, options);
    add_ctl_member(*ctl, options);
    add_ctl_rollout(*ctl, options);
    add_ctl_fleet(*ctl, options);
    add_ctl_snapshot(*ctl, options);
    add_ctl_leadership(*ctl, options);
    add_ctl_gossip(*ctl, options);
}

}  // namespace outrider::cli
