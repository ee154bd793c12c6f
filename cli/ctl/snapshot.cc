// Implements `outrider ctl snapshot`, whose commands save, inspect and restore backups of the control plane.
#include <array>
#include <cstdio>
#include <filesystem>
#include <memory>
#include <utility>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/bytes.h"
#include "base/printable.h"
#include "base/terminal.h"
#include "base/wal/posix_files.h"
#include "cli/common/http_call.h"
#include "cli/ctl/run.h"
#include "config/load_control.h"
#include "config/text/syntax.h"
#include "control/client/plain_text_advice.h"
#include "control/client/stream_reader.h"
#include "control/client/wire.h"
#include "control/node/storage/backup.h"

namespace outrider::cli {
namespace {

constexpr Duration kDownloadTimeout = std::chrono::minutes(10);
// A node sends lines of about 256 KiB.
constexpr std::size_t kBackupLineBytesMax = std::size_t{4} << 20;

struct SnapshotSave {
    std::vector<std::string> endpoints;  // host:port, tried in order
    std::string file;
    bool force = false;  // replaces an existing regular file
    bool stale = false;  // needs no leader
    // If this names a stopped node's directory, the backup is read from it, and no endpoint is asked.
    std::string data;
    CtlOptions::Credentials credentials{};

    // Unless this is 0, a backup of any other control plane is discarded.
    std::uint64_t cluster_id = 0;
};

struct SnapshotRestore {
    std::string file;
    // If set, this node configuration supplies data, name, peers and cluster.
    std::string config_path;
    std::string data;
    std::string name;
    std::vector<std::string> peers;  // NAME=HOST:PORT
    std::string cluster;
    std::int64_t revision = 0;  // 0: not given
};

std::string refusal_text(const HttpResponse& response) {
    const auto refusal = client::refusal_from(response.status, response.body);
    const std::string text = printable_text(refusal.message());
    if (response.status != 403) return text;
    return text +
           "; only callers listed in the control plane's `operators` may take a backup, so pass an "
           "operator's --cert and --key";
}

// Decodes a streamed backup line by line, and writes it to a file.
class BackupReceiver {
  public:
    BackupReceiver(wal::File& file, std::string name) : file_(file), name_(std::move(name)) {}

    http::FetchStep take(std::string_view piece) {
        lines_.add(piece);
        while (true) {
            const auto line = lines_.next();
            if (!line) parse_error_ = line.error().message;
            if (line && !*line) return http::FetchStep::kContinue;
            if (!line || !take_line(**line)) return http::FetchStep::kStop;
        }
    }

    bool complete() const { return received_a_line_ && remaining_bytes_ == 0; }
    const std::string& parse_error() const { return parse_error_; }
    const std::string& write_error() const { return write_error_; }

  private:
    bool take_line(std::string_view line) {
        auto piece = node::parse_backup_line(line);
        if (!piece) {
            parse_error_ = piece.error().message;
            return false;
        }
        received_a_line_ = true;
        remaining_bytes_ = piece->remaining_bytes;
        for (std::string_view unwritten = piece->bytes; !unwritten.empty();) {
            const std::array<std::string_view, 1> pieces{unwritten};
            const wal::File::Count count = file_.write_at(file_offset_, pieces);
            file_offset_ += count.bytes;
            unwritten.remove_prefix(count.bytes);
            if (!count.error && count.bytes != 0) continue;
            write_error_ = fmt::format("cannot write {}: {}", name_, count.error.text());
            return false;
        }
        return true;
    }

    wal::File& file_;
    const std::string name_;
    std::uint64_t file_offset_ = 0;
    client::StreamReader lines_{kBackupLineBytesMax};
    std::string parse_error_;
    std::string write_error_;
    std::uint64_t remaining_bytes_ = 0;
    bool received_a_line_ = false;
};

// Describes the outcome of one download. The download has succeeded if both strings are empty. After a local
// problem, such as a full disk, no other endpoint is tried.
struct Download {
    std::string endpoint_problem{};
    std::string local_problem{};
    int refusal_status = 0;  // 0 unless refused
    node::BackupStatus saved{};
};

Download download(const std::string& endpoint, const std::string& name, const SnapshotSave& save) {
    tls::Options secure = save.credentials.tls;
    const auto where = config::parse_host_port(endpoint);
    if (!where) return {.endpoint_problem = where.error().message};
    if (secure.server_name.empty()) secure.server_name = where->host;
    auto opened = wal::posix_files().open(name, wal::FileSystem::OpenMode::kCreate);
    if (opened.error)
        return {.local_problem = fmt::format("cannot create {}: {}", name, opened.error.text())};

    BackupReceiver receiver(*opened.file, name);
    const auto response =
        http_call(*where,
                  {.method = "POST",
                   .path = "/v3/maintenance/snapshot",
                   .fields = fmt::format("{}: {}\r\n", node::kStaleBackupField, save.stale) +
                             save.credentials.token_field,
                   .body = "{}",
                   .timeout = kDownloadTimeout,
                   .connect_timeout = std::chrono::seconds(5),
                   .read_timeout = std::chrono::seconds(60)},
                  {.tls = secure, .on_body = [&](std::string_view piece) { return receiver.take(piece); }});

    if (!receiver.write_error().empty()) return {.local_problem = receiver.write_error()};
    if (!receiver.parse_error().empty()) return {.endpoint_problem = receiver.parse_error()};
    if (!response && response.error().code == Error::Code::kSecretRefused)
        return {.endpoint_problem = client::wrong_secret_refusal().message(), .refusal_status = 401};
    if (!response) return {.endpoint_problem = response.error().message};
    if (response->status != 200)
        return {.endpoint_problem = refusal_text(*response), .refusal_status = response->status};
    if (!receiver.complete()) return {.endpoint_problem = "the backup was truncated"};
    if (const wal::IoError error = opened.file->sync_data())
        return {.local_problem = fmt::format("cannot sync {}: {}", name, error.text())};

    const auto backup = node::scan_backup(wal::posix_files(), name);
    if (!backup) return {.local_problem = backup.error().message};
    if (save.cluster_id != 0 && backup->cluster_id != save.cluster_id)
        return {.endpoint_problem = client::kOtherClusterReason};
    return {.saved = *backup};
}

// Returns the ID of the control plane to back up, in case the user has listed endpoints of several control
// planes by mistake. The choice is the same as in other ctl commands. Returns 0 if there is no choice to
// make, or if no endpoint reports an ID.
Result<std::uint64_t> cluster_to_save(const CtlOptions& options, const SnapshotSave& save) {
    if (save.endpoints.size() == 1 || !save.data.empty()) return std::uint64_t{0};

    CtlRun run(options);
    run.run([&] {
        run.client().call(v3::StatusRequest(), run.call_options(), [&](const auto&) { run.finish(); });
    });

    // With --stale, refuse to choose between different control planes. --stale is meant for a control plane
    // that has no leader. client::ClusterChoice could prefer a control plane that does have a leader, which
    // would be the wrong one.
    const client::ClusterChoice& choice = run.client().cluster_choice();
    if (choice.ids_differ() && (choice.followed() == 0 || save.stale)) {
        return Error{
            "the endpoints belong to different control planes; run `outrider ctl status`, and pass only the "
            "right ones to --endpoints"};
    }
    return choice.followed();
}

Result<node::BackupStatus> download_from_any(const SnapshotSave& save, const std::string& name) {
    std::string problems;
    bool unavailable = false;
    bool refused = false;
    client::PlainTextAdvice advice(save.endpoints.size());
    for (std::size_t i = 0; i < save.endpoints.size(); ++i) {
        const std::string& endpoint = save.endpoints[i];
        const Download outcome = download(endpoint, name, save);
        if (!outcome.local_problem.empty()) return Error{outcome.local_problem};
        if (outcome.endpoint_problem.empty()) return outcome.saved;
        problems += (problems.empty() ? "" : "; ") + endpoint + ": " + outcome.endpoint_problem;
        advice.on_failure(i, outcome.endpoint_problem);
        if (outcome.refusal_status == 503) {
            unavailable = true;
        } else if (outcome.refusal_status != 0) {
            refused = true;
        }
    }

    if (advice.due()) return Error{problems + ". " + client::kPlainTextAdvice};

    // Suggest --data and --stale only if the control plane is unavailable. A node that refuses for another
    // reason, such as a missing secret, may belong to a healthy control plane.
    if (!unavailable || refused || save.stale) return Error{problems};
    return Error{
        problems +
        "\nNo endpoint could confirm that its data is current. Try again with all nodes in --endpoints.\n"
        "If the majority is permanently lost, use --data DIR to save all the data of a stopped node. --stale "
        "reads from a running node, and may miss its latest writes."};
}

Result<node::BackupStatus> save_from_directory(const std::string& directory, const std::string& name) {
    const auto saved = node::save_stopped_node(wal::posix_files(), directory, name);
    if (!saved) return saved.error();
    return node::scan_backup(wal::posix_files(), name);
}

// Returns the file to write: `named`, or its target if `named` is a symbolic link. An existing file is
// accepted only with `force`. It must also be a regular file, because the backup is later renamed to this
// path, which would replace even a device or a pipe.
Result<std::string> target_of(const std::string& named, bool force) {
    namespace fs = std::filesystem;
    if (named == "-") return Error{"cannot write a backup to standard output; specify a file name"};
    std::error_code error;
    std::string target = named;
    fs::file_status existing = fs::symlink_status(named, error);
    if (fs::is_symlink(existing)) {
        target = fs::canonical(named, error).string();
        if (error) return Error{named + " is a symbolic link to a file that does not exist"};
        existing = fs::status(target, error);
    }
    if (fs::exists(existing) && !fs::is_regular_file(existing))
        return Error{named + " exists and is not a regular file"};
    if (fs::exists(existing) && !force) return Error{named + " already exists; use --force to replace it"};

    const fs::file_status part = fs::symlink_status(target + ".part", error);
    if (fs::exists(part) && !fs::is_regular_file(part))
        return Error{target + ".part exists and is not a regular file; delete or rename it"};
    return target;
}

void print_backup_status(const std::string& file, const node::BackupStatus& status, bool json) {
    if (json) {
        const nlohmann::ordered_json line = {{"file", file},
                                             {"cluster_id", std::to_string(status.cluster_id)},
                                             {"revision", status.revision},
                                             {"compacted", status.compacted},
                                             {"applied_index", status.applied_index},
                                             {"term", status.term},
                                             {"keys", status.keys},
                                             {"leases", status.leases},
                                             {"bytes", status.bytes},
                                             {"sha256", status.sha256}};
        fmt::print("{}\n", printable_json(line.dump(-1, ' ', /*ensure_ascii=*/false,
                                                    nlohmann::ordered_json::error_handler_t::replace)));
        return;
    }
    fmt::print(
        "{}\n  cluster   {:016x}\n  revision  {}\n  compacted {}\n  term      {}\n  entry     {}\n"
        "  keys      {}\n  leases    {}\n  bytes     {}\n  sha256    {}\n",
        file, status.cluster_id, status.revision, status.compacted, status.term, status.applied_index,
        status.keys, status.leases, status.bytes, status.sha256);
}

Result<config::ControlSettings> settings_of(const SnapshotRestore& restore) {
    if (!restore.config_path.empty()) {
        const config::ControlLoadResult loaded = config::load_control_file(restore.config_path);
        if (!loaded.settings)
            return Error{loaded.diagnostics.empty() ? restore.config_path + " cannot be read"
                                                    : config::to_string(loaded.diagnostics.front())};
        return loaded.settings->control;
    }
    config::ControlSettings out;
    if (restore.data.empty() || restore.name.empty())
        return Error{"specify the node's config file (--config), or --data, --name and --peers"};
    out.data = restore.data;
    out.name = restore.name;
    out.cluster = restore.cluster;
    for (const std::string& peer : restore.peers) {
        const std::size_t equals = peer.find('=');
        const auto address =
            config::parse_host_port(equals == std::string::npos ? "" : peer.substr(equals + 1));
        if (!address) return Error{"--peers: '" + peer + "' is not NAME=HOST:PORT"};
        out.peers.emplace(peer.substr(0, equals), *address);
    }
    if (!out.peers.empty() && !out.peers.contains(out.name))
        return Error{"--peers does not include this node, " + out.name};
    return out;
}

// Writes a temporary file and renames it, so that the backup appears only when it is complete, verified and
// durable.
int snapshot_save(const SnapshotSave& save, bool json) {
    const auto target = target_of(save.file, save.force);
    if (!target) return ctl_failed("snapshot save: " + target.error().message);
    const std::string part = *target + ".part";
    const auto fail_save = [&part](const std::string& reason) {
        std::remove(part.c_str());
        return ctl_failed("snapshot save: " + reason);
    };

    wal::FileSystem& files = wal::posix_files();
    const auto status =
        save.data.empty() ? download_from_any(save, part) : save_from_directory(save.data, part);
    if (!status) return fail_save(status.error().message);
    if (const wal::IoError error = files.rename(part, *target))
        return fail_save(fmt::format("cannot rename {}: {}", part, error.text()));
    if (const wal::IoError error = files.sync_directory(node::parent_of(*target)))
        return ctl_failed(
            fmt::format("snapshot save: cannot sync {}: {}", node::parent_of(*target), error.text()));

    print_backup_status(save.file, *status, json);
    if (save.stale || !save.data.empty())
        fmt::print(
            stderr,
            "warning: this backup may be stale, because no leader has confirmed it. If you have several "
            "backups of one cluster, restore the one with the highest term, and then the highest entry\n");
    return 0;
}

int snapshot_status(const std::string& file, bool json) {
    const auto status = node::read_backup(wal::posix_files(), file);
    if (!status) return ctl_failed(status.error().message);
    print_backup_status(file, *status, json);
    return 0;
}

// Suggests the current time in microseconds as the revision. It exceeds all earlier revisions, because
// clusters create fewer than a million revisions per second.
int propose_revision(const CLI::App& command, const std::string& file) {
    const auto status = node::read_backup(wal::posix_files(), file);
    if (!status) return ctl_failed("snapshot restore: " + status.error().message);
    const std::int64_t micros = uv::read_wall_clock().unix_micros;
    // The backup's revision can be ahead of the clock if an earlier restore used a larger number.
    const std::int64_t revision =
        micros > status->revision ? micros
                                  : std::min(status->revision, node::kRestoredRevisionMax) + micros / 1000;

    std::string words;
    for (const CLI::Option* option : command.get_options()) {
        for (const std::string& value : option->results())
            words += (option->get_positional() ? "" : " " + option->get_name()) + " " + shell_word(value);
    }
    return ctl_failed(fmt::format("snapshot restore requires --revision. Use the same number on all nodes, "
                                  "and a new number for each restore:\n"
                                  "  outrider ctl snapshot restore{} --revision {}",
                                  words, revision),
                      kCtlUsageError);
}

int snapshot_restore(const SnapshotRestore& restore, bool json) {
    const auto settings = settings_of(restore);
    if (!settings) return ctl_failed("snapshot restore: " + settings.error().message);
    const auto status = node::restore_backup(wal::posix_files(), restore.file, *settings, restore.revision);
    if (!status) return ctl_failed("snapshot restore: " + status.error().message);
    print_backup_status(restore.file, *status, json);
    if (!json)
        fmt::print(
            "restored to {}, at revision {}; start the nodes after all of them are restored\n"
            "Then run `outrider ctl rollout apply FILE --service NAME --now` for each service that has "
            "changed since the backup.\n"
            "Do that before new pods start: they would serve the backup's version, which may be missing "
            "idempotency keys.\n",
            settings->data, restore.revision);
    return 0;
}

}  // namespace

void add_ctl_snapshot(CLI::App& ctl, const CtlOptionsPtr& options) {
    auto* snapshot = ctl.add_subcommand("snapshot", "Save, inspect and restore control-plane backups");
    snapshot->require_subcommand(1);

    auto save = std::make_shared<SnapshotSave>();
    auto* save_command =
        snapshot->add_subcommand("save", "Save the current state of the control plane to a file");
    save_command->add_option("file", save->file, "The file to write")->required();
    save_command->add_flag("--force", save->force, "Replace the file if it exists");
    save_command->add_flag(
        "--stale", save->stale,
        "For disaster recovery: save what the first responding node has applied, even without a leader");
    save_command->add_option(
        "--data", save->data,
        "For disaster recovery: read this data directory of a stopped node, and apply its whole log");
    save_command->callback([save, options] {
        save->endpoints = options->endpoint_list();
        save->credentials = options->credentials();
        const Result<std::uint64_t> cluster_id = cluster_to_save(*options, *save);
        if (!cluster_id) {
            *options->exit_code = ctl_failed("snapshot save: " + cluster_id.error().message);
            return;
        }
        save->cluster_id = *cluster_id;
        *options->exit_code = snapshot_save(*save, options->json);
    });

    auto file = std::make_shared<std::string>();
    auto* status_command = snapshot->add_subcommand("status", "Verify a backup and print what it contains");
    status_command->add_option("file", *file, "The backup")->required();
    status_command->callback(
        [file, options] { *options->exit_code = snapshot_status(*file, options->json); });

    auto restore = std::make_shared<SnapshotRestore>();
    auto* restore_command = snapshot->add_subcommand(
        "restore", "Create the data directory of one node of a new cluster from a backup");
    restore_command->add_option("file", restore->file, "The backup")->required();
    restore_command->add_option("-c,--config", restore->config_path,
                                "Read data, name, peers and cluster from this node config file");
    restore_command->add_option("--data", restore->data,
                                "The data directory to create; it must be empty or not exist");
    restore_command->add_option("--name", restore->name, "The node's name");
    restore_command->add_option("--peers", restore->peers, "All nodes, NAME=HOST:PORT")->delimiter(',');
    restore_command->add_option("--cluster", restore->cluster, "The cluster's name, if it has one");
    restore_command
        ->add_option("--revision", restore->revision,
                     "The new cluster's first revision: the same on all nodes, and above all earlier "
                     "revisions. If omitted, the command proposes a number and restores nothing")
        ->check(CLI::Range(std::int64_t{1}, node::kRestoredRevisionMax));
    restore_command->callback([restore, restore_command, options] {
        *options->exit_code = restore->revision == 0 ? propose_revision(*restore_command, restore->file)
                                                     : snapshot_restore(*restore, options->json);
    });
}

}  // namespace outrider::cli
