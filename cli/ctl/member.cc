// Implements `outrider ctl member`, which lists and changes the control plane's members, and `outrider ctl
// status`, which prints each endpoint's own view of the control plane.
#include <cstdio>
#include <map>

#include <nlohmann/json.hpp>

#include "base/bytes.h"
#include "base/terminal.h"
#include "cli/ctl/run.h"

namespace outrider::cli {
namespace {

std::string joined(const google::protobuf::RepeatedPtrField<std::string>& texts) {
    const std::string out = outrider::joined({texts.begin(), texts.end()}, ",");
    return out.empty() ? "-" : out;
}

std::string table_of(const google::protobuf::RepeatedPtrField<v3::Member>& members) {
    Table table({"ID", "NAME", "ROLE", "PEERS", "CLIENTS"});
    for (const v3::Member& member : members) {
        table.add({hex_id(member.id()), member.name().empty() ? "-" : member.name(),
                   member.islearner() ? "learner" : "voter", joined(member.peerurls()),
                   joined(member.clienturls())});
    }
    return table.text();
}

std::string peer_url(const std::string& peer) {
    return peer.find("://") == std::string::npos ? "http://" + peer : peer;
}

// Returns the id of the member that `text` names: by its name, or by its id in hexadecimal or decimal.
Result<std::uint64_t> find_member(const v3::MemberListResponse& list, const std::string& text) {
    std::optional<std::uint64_t> found;
    for (const v3::Member& member : list.members()) {
        if (member.name() != text) continue;
        if (found) return Error{"several members have the name " + printable(text) + ": use the ID instead"};
        found = member.id();
    }

    const auto id = parse_id(text);
    for (const v3::Member& member : list.members()) {
        if (!found && id && member.id() == *id) found = member.id();
    }
    if (!found) return Error{"member not found: " + printable(text)};
    return *found;
}

// Looks the member up, then sends the request with its id. `past_tense` is a word such as "removed".
template <typename Request>
int run_on_member(const CtlOptionsPtr& options, const std::string& text, Request request,
                  const std::string& past_tense) {
    CtlRun run(*options);
    return run.run([&] {
        run.execute(v3::MemberListRequest(), [&](const v3::MemberListResponse& list) {
            const auto id = find_member(list, text);
            if (!id) {
                run.fail(id.error().message);
                return;
            }
            request.set_id(*id);
            run.show(request, [&, id = *id](const typename client::Rpc<Request>::Response& response) {
                return "member " + hex_id(id) + " " + past_tense + "\n" + table_of(response.members());
            });
        });
    });
}

void add_member_list(CLI::App& member, const CtlOptionsPtr& options) {
    auto* list = member.add_subcommand("list", "List all members");
    run_when_parsed(*list, options, [](CtlRun& run) {
        run.show(v3::MemberListRequest(),
                 [&](const v3::MemberListResponse& response) { return table_of(response.members()); });
    });
}

void add_member_add(CLI::App& member, const CtlOptionsPtr& options) {
    struct Arguments {
        std::vector<std::string> peers;
        bool learner = false;
    };
    auto arguments = std::make_shared<Arguments>();
    auto* add = member.add_subcommand("add", "Add a member; start its process afterward");
    add->add_option("peer", arguments->peers,
                    "The peer address that other members connect to: http://host:port")
        ->required();
    add->add_flag("--learner", arguments->learner,
                  "Add it as a learner, which does not vote until it is promoted");
    run_when_parsed(*add, options, [arguments](CtlRun& run) {
        v3::MemberAddRequest request;
        for (const std::string& peer : arguments->peers)
            request.add_peerurls(peer_url(peer));
        request.set_islearner(arguments->learner);

        // The write that adds the member cannot be retried, so read the member list first. The read waits
        // until a node is up and the client has chosen which control plane to use. Only then is the write
        // sent.
        run.execute(v3::MemberListRequest(), [&run, request](const v3::MemberListResponse&) {
            run.show(request, [](const v3::MemberAddResponse& response) {
                return "member " + hex_id(response.member().id()) + " added\n" + table_of(response.members());
            });
        });
    });
}

void add_remove(CLI::App& member, const CtlOptionsPtr& options) {
    auto name = std::make_shared<std::string>();
    auto* remove = member.add_subcommand("remove", "Remove a member");
    remove->add_option("member", *name, "The member's name or ID")->required();
    remove->callback([name, options] {
        *options->exit_code = run_on_member(options, *name, v3::MemberRemoveRequest(), "removed");
    });
}

void add_promote(CLI::App& member, const CtlOptionsPtr& options) {
    auto name = std::make_shared<std::string>();
    auto* promote = member.add_subcommand("promote", "Promote a learner to a voting member");
    promote->add_option("member", *name, "The member's name or ID")->required();
    promote->callback([name, options] {
        *options->exit_code = run_on_member(options, *name, v3::MemberPromoteRequest(), "promoted");
    });
}

void add_update(CLI::App& member, const CtlOptionsPtr& options) {
    struct Arguments {
        std::string name;
        std::vector<std::string> peers;
    };
    auto arguments = std::make_shared<Arguments>();
    auto* update = member.add_subcommand("update", "Change a member's peer address");
    update->add_option("member", arguments->name, "The member's name or ID")->required();
    update->add_option("peer", arguments->peers, "http://host:port")->required();
    update->callback([arguments, options] {
        v3::MemberUpdateRequest request;
        for (const std::string& peer : arguments->peers)
            request.add_peerurls(peer_url(peer));
        *options->exit_code = run_on_member(options, arguments->name, request, "updated");
    });
}

// ---- status ----

std::string size_text(std::int64_t bytes) {
    static constexpr const char* kUnits[] = {"B", "KiB", "MiB", "GiB"};
    double size = static_cast<double>(bytes);
    std::size_t unit = 0;
    for (; size >= 1024 && unit + 1 < std::size(kUnits); ++unit)
        size /= 1024;
    char text[32];
    std::snprintf(text, sizeof text, unit == 0 ? "%.0f %s" : "%.1f %s", size, kUnits[unit]);
    return text;
}

std::string role_of(const v3::StatusResponse& status) {
    if (status.leader() == 0) return "no leader";
    if (status.islearner()) return "learner";
    return status.leader() == status.header().member_id() ? "leader" : "follower";
}

std::string version_of(const v3::StatusResponse& status) {
    return status.outriderversion().empty() ? "etcd " + status.version() : status.outriderversion();
}

// Queries all endpoints in parallel, without failover.
class StatusRun {
  public:
    explicit StatusRun(CtlRun& run)
        : run_(run), endpoints_(run.options().endpoint_list()), results_(endpoints_.size()) {
        const Instant begun = run_.loop().now();
        for (std::size_t i = 0; i < endpoints_.size(); ++i) {
            client::CallOptions options = run_.call_options();
            options.endpoint = i;
            run_.client().call(v3::StatusRequest(), options,
                               [this, i, begun](const client::Reply<v3::StatusResponse>& reply) {
                                   results_[i] = {reply, run_.loop().now() - begun};
                                   ++completed_;
                                   if (completed_ == endpoints_.size()) show();
                               });
        }
    }

  private:
    struct EndpointResult {
        client::Reply<v3::StatusResponse> reply;
        Duration took{};
    };

    void show() {
        if (run_.json()) {
            show_json();
        } else {
            show_table();
        }

        int failed = 0;
        for (std::size_t i = 0; i < endpoints_.size(); ++i) {
            if (results_[i].reply.ok()) continue;
            ++failed;
            const auto& reply = results_[i].reply;
            const std::string prefix = reply.reason_names_endpoint ? "" : endpoints_[i] + ": ";
            print_escaped_line(stderr, "outrider ctl: " + prefix + reply.reason);
        }
        const bool one_cluster = check_cluster_ids();
        run_.finish(failed == 0 && one_cluster ? 0 : 1);
    }

    // Returns false, and lists the endpoints of each cluster ID, if there is more than one ID.
    bool check_cluster_ids() const {
        std::map<std::uint64_t, std::vector<std::string>> clusters;
        for (std::size_t i = 0; i < endpoints_.size(); ++i) {
            const auto& reply = results_[i].reply;
            if (reply.ok()) clusters[reply.body.header().cluster_id()].push_back(endpoints_[i]);
        }
        if (clusters.size() <= 1) return true;

        std::string text =
            "the endpoints belong to different control planes. Correct the addresses, and give each control "
            "plane its own secret";
        for (const auto& [id, endpoints] : clusters)
            text += "\n  cluster ID " + hex_id(id) + ": " + outrider::joined(endpoints, ", ");
        ctl_failed(text);
        return false;
    }

    void show_json() {
        std::string text;
        for (std::size_t i = 0; i < endpoints_.size(); ++i) {
            const auto& reply = results_[i].reply;
            nlohmann::ordered_json line = {{"endpoint", endpoints_[i]}};
            if (reply.ok()) {
                line["status"] = nlohmann::ordered_json::parse(client::to_json(reply.body));
            } else {
                line["error"] = reply.reason;
            }
            text +=
                line.dump(-1, ' ', /*ensure_ascii=*/false, nlohmann::ordered_json::error_handler_t::replace) +
                "\n";
        }
        run_.print(text);
    }

    void show_table() {
        Table table({"ENDPOINT", "MEMBER", "ROLE", "VERSION", "TERM", "INDEX", "APPLIED", "REVISION", "SIZE",
                     "TIME", "ERRORS"});
        for (std::size_t i = 0; i < endpoints_.size(); ++i) {
            const auto& reply = results_[i].reply;
            if (!reply.ok()) {
                const char* const role =
                    reply.outcome == client::Outcome::kRefused ? "refused" : "no response";
                table.add({endpoints_[i], "-", role, "-", "-", "-", "-", "-", "-", "-", "-"});
                continue;
            }
            const v3::StatusResponse& status = reply.body;
            char took[32];
            std::snprintf(took, sizeof took, "%.1f ms", seconds_of(results_[i].took) * 1e3);
            table.add({endpoints_[i], hex_id(status.header().member_id()), role_of(status),
                       version_of(status), std::to_string(status.raftterm()),
                       std::to_string(status.raftindex()), std::to_string(status.raftappliedindex()),
                       std::to_string(status.header().revision()), size_text(status.dbsize()), took,
                       joined(status.errors())});
        }
        run_.print(table.text());
    }

    CtlRun& run_;
    const std::vector<std::string> endpoints_;
    std::vector<EndpointResult> results_;
    std::size_t completed_ = 0;
};

}  // namespace

void add_ctl_member(CLI::App& ctl, const CtlOptionsPtr& options) {
    auto* member = ctl.add_subcommand("member", "Manage the control plane's members (nodes)");
    member->require_subcommand(1);
    add_member_list(*member, options);
    add_member_add(*member, options);
    add_remove(*member, options);
    add_promote(*member, options);
    add_update(*member, options);

    auto* status = ctl.add_subcommand(
        "status",
        "Print the status of each endpoint; exit 1 if one does not respond, or if their cluster IDs differ");
    status->callback([options] {
        CtlRun run(*options);
        std::unique_ptr<StatusRun> queries;
        *options->exit_code = run.run([&] { queries = std::make_unique<StatusRun>(run); });
    });
}

}  // namespace outrider::cli
