// `outrider ctl leadership` and `outrider ctl gossip` call a sidecar's admin endpoint.
#include <cstdio>

#include <nlohmann/json.hpp>

#include "base/address.h"
#include "base/json/document.h"
#include "base/printable.h"
#include "base/terminal.h"
#include "base/units.h"
#include "cli/common/admin_client.h"
#include "cli/common/secret_files.h"
#include "cli/ctl/run.h"
#include "config/text/syntax.h"

namespace outrider::cli {

namespace {
using Json = nlohmann::json;

struct SidecarCommand {
    CtlOptionsPtr options;
    AdminTarget target;
    std::string group;
    std::string to;
    bool force = false;
    std::string endpoint;
    std::string avoid_for = "1h";
};

// Returns the response body, or prints the reason and returns nullopt.
std::optional<Json> call_sidecar(const SidecarCommand& command, const char* method, const std::string& path) {
    const auto address = admin_address(command.target);
    if (!address) {
        ctl_failed(address.error().message);
        return std::nullopt;
    }

    const auto response = admin_call(*address, method, path, command.options->timeout_value());
    if (!response) {
        ctl_failed("cannot reach the sidecar at " + config::to_string(*address) + ": " +
                   response.error().message);
        return std::nullopt;
    }

    const Json body = json::parse_document(response->body);
    if (body.is_object() && response->status == 200) return body;
    ctl_failed(body.is_object() ? body.value("detail", response->body) : response->body);
    return std::nullopt;
}

int list_leaders(const SidecarCommand& command) {
    const auto response = call_sidecar(command, "GET", "/leader");
    if (!response) return 1;
    if (command.options->json) {
        print_escaped_line(stdout, printable_json(response->dump()));
        return 0;
    }

    Table table({"GROUP", "LEADER", "TOKEN", "SINCE", "LEASE", "THIS MEMBER"});
    for (const Json& group : response->at("groups")) {
        std::string state = group.value("state", "");
        if (group.contains("detail")) state += ": " + group.value("detail", "");
        if (group.contains("members_change"))
            state += " (" + group["members_change"].value("detail", "") + ")";
        if (!group.contains("leader")) {
            table.add({group["group"], "-", "-", "-", "-", state});
            continue;
        }
        const std::chrono::seconds since(group["since_seconds"].get<std::int64_t>());
        char remaining[32] = "-";  // unknown with the control backend
        if (group.contains("lease_left_seconds"))
            std::snprintf(remaining, sizeof remaining, "%.1fs", group["lease_left_seconds"].get<double>());
        table.add({group["group"], group["leader"], std::to_string(group["token"].get<std::uint64_t>()),
                   to_string(since), remaining, state});
    }
    std::fputs(table.text().c_str(), stdout);
    return 0;
}

int transfer_leadership(const SidecarCommand& command) {
    const std::string query = "?wait&to=" + command.to + (command.force ? "&force" : "");
    const auto response = call_sidecar(command, "POST", "/leader/" + command.group + "/transfer" + query);
    if (!response) return 1;
    const std::string leader = printable(response->value("leader", "another member"));
    std::string sentence = leader + " is now the leader of " + command.group + ", with fencing token " +
                           response->value("token", Json()).dump();
    if (response->value("standby", "") == "cold")
        sentence +=
            "\nIts program may still be starting; run `outrider ctl leadership list` on " + leader + ".";
    print_escaped_lines(stdout, command.options->json ? printable_json(response->dump()) : sentence);
    return 0;
}

int print_gossip_key() {
    const Result<std::string> key = new_shared_secret();
    if (!key) return ctl_failed(key.error().message);
    std::puts(key->c_str());
    return 0;
}

int list_gossip_members(const SidecarCommand& command) {
    const auto response = call_sidecar(command, "GET", "/members");
    if (!response) return 1;
    if (!response->contains("self"))
        return ctl_failed("gossip is not enabled on this sidecar: its config has no [gossip] table");
    if (command.options->json) {
        print_escaped_line(stdout, printable_json(response->dump()));
        return 0;
    }

    const auto cell = [](const Json& text) { return text == "" ? "-" : text.get<std::string>(); };
    Table members({"NAME", "SERVICE", "STATE", "READY", "ADDRESS", "GOSSIP"});
    for (const Json& member : response->at("members"))
        members.add({cell(member["name"]), cell(member["service"]), cell(member["state"]),
                     member["ready"].get<bool>() ? "yes" : "no", cell(member["address"]),
                     cell(member["gossip"])});
    std::fputs(members.text().c_str(), stdout);

    Table marks({"ENDPOINT", "MARK", "BY", "FOR"});
    for (const Json& mark : response->at("marks")) {
        const std::chrono::seconds remaining(mark.value("remaining_seconds", 0));
        marks.add({cell(mark["endpoint"]), cell(mark["mark"]), cell(mark["by"]),
                   mark["mark"] == "avoid" ? to_string(remaining) : "-"});
    }
    if (!response->at("marks").empty()) std::printf("\n%s", marks.text().c_str());
    return 0;
}

int mark_endpoint(const SidecarCommand& command, bool avoid) {
    const std::string path = avoid ? "/members/avoid?for=" + command.avoid_for + "&" : "/members/allow?";
    const auto response = call_sidecar(command, "POST", path + "endpoint=" + command.endpoint);
    if (!response) return 1;
    const std::string sentence = avoid ? "members will avoid " + command.endpoint + " for " +
                                             command.avoid_for +
                                             "; at most half of a cluster's endpoints are avoided"
                                       : "members may use " + command.endpoint + " again";
    print_escaped_lines(stdout, command.options->json ? printable_json(response->dump()) : sentence);
    if (avoid && response->at("avoided_in").empty())
        std::fputs(
            "warning: this has no effect on this sidecar: no cluster has that endpoint, or too few others "
            "would remain\n",
            stderr);
    return 0;
}

std::string check_marked_endpoint(const std::string& text) {
    const auto endpoint = config::parse_host_port(text);
    return endpoint && is_ip_literal(endpoint->host) ? "" : "'" + text + "' is not IP:PORT";
}

}  // namespace

void add_ctl_gossip(CLI::App& ctl, const CtlOptionsPtr& options) {
    auto* gossip = ctl.add_subcommand(
        "gossip", "List gossip members, or make them avoid an endpoint (connects to a sidecar)");
    gossip->require_subcommand(1);
    const auto command = std::make_shared<SidecarCommand>();
    command->options = options;
    add_admin_options(*gossip, command->target);
    gossip->add_subcommand("keygen", "Print a new key for gossip.keys")->callback([options] {
        *options->exit_code = print_gossip_key();
    });
    gossip->add_subcommand("members", "List all members and avoided endpoints")->callback([command] {
        *command->options->exit_code = list_gossip_members(*command);
    });
    auto* avoid = gossip->add_subcommand("avoid", "Make all members avoid an endpoint");
    auto* allow = gossip->add_subcommand("allow", "Let all members use an endpoint again");
    for (CLI::App* one : {avoid, allow}) {
        one->add_option("endpoint", command->endpoint, "IP:PORT")->required()->check(check_marked_endpoint);
        one->callback([command, avoids = one == avoid] {
            *command->options->exit_code = mark_endpoint(*command, avoids);
        });
    }
    avoid->add_option("--for", command->avoid_for, "How long to avoid the endpoint, up to 30d (default 1h)")
        ->check([](const std::string& text) { return error_message(parse_duration(text)); });
}

void add_ctl_leadership(CLI::App& ctl, const CtlOptionsPtr& options) {
    auto* leadership =
        ctl.add_subcommand("leadership", "List leaders, or hand over leadership (connects to a sidecar)");
    leadership->require_subcommand(1);
    const auto command = std::make_shared<SidecarCommand>();
    command->options = options;
    add_admin_options(*leadership, command->target);
    leadership->add_subcommand("list", "List the leaders of the sidecar's groups")->callback([command] {
        *command->options->exit_code = list_leaders(*command);
    });
    auto* transfer = leadership->add_subcommand(
        "transfer", "Transfer leadership to another member, and wait for the result");
    transfer->add_option("group", command->group, "The group's name")->required();
    transfer->add_option("--to", command->to, "The new leader (default: any other member)")
        ->check([](const std::string& text) { return error_message(config::parse_node_name(text)); });
    transfer->add_flag("--force", command->force,
                       "Transfer to the --to member even if it is missing acknowledged writes");
    transfer->callback([command, &ctl] {
        // Use a long default timeout. A handover waits for requests in flight, and the sidecar bounds that
        // wait itself.
        if (ctl.count("--timeout") == 0) command->options->timeout = "10m";
        *command->options->exit_code = transfer_leadership(*command);
    });
}

}  // namespace outrider::cli
