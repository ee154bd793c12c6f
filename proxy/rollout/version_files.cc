#include "proxy/rollout/version_files.h"

#include <set>
#include <sstream>

#include <fmt/format.h>

#include "base/log.h"
#include "base/wal/durable_file.h"
#include "base/wal/posix_files.h"

namespace outrider::proxy {
namespace {

constexpr const char* kTextFile = "version.";
constexpr const char* kEndpointsFile = "endpoints.";

// Returns the line that records a config version. The hash is untrusted, because any client of the control
// plane may have written it, and read_saved() uses it in a file name. Store "-" instead of a hash that is not
// all hex digits, so that it cannot name another file or add a line.
std::string version_line(std::string_view role, const rollout::VersionId& id) {
    if (id.number == 0) return "";
    const bool hex =
        !id.sha256.empty() && id.sha256.find_first_not_of("0123456789abcdef") == std::string::npos;
    return fmt::format("{} {} {}\n", role, id.number, hex ? id.sha256 : "-");
}

}  // namespace

Result<rollout::Saved> VersionFiles::open(const std::string& directory, const rollout::Keys& keys) {
    if (directory.empty()) return rollout::Saved{};
    directory_ = directory;
    owner_ = keys.rollouts() + "\n";
    auto lock = wal::lock_directory(wal::posix_files(), directory_, "versions.lock");
    if (!lock) return lock.error().with_context("node.state");
    lock_ = std::move(*lock);
    writer_ = std::make_unique<TaskThread>();
    return read_saved();
}

std::string VersionFiles::read(const std::string& name) const {
    auto text = wal::read_file(wal::posix_files(), directory_ + "/" + name, rollout::kTextBytesMax);
    return text ? std::move(*text) : std::string();
}

Result<rollout::Saved> VersionFiles::read_saved() const {
    rollout::Saved out;
    const std::string list = read("versions");
    if (!list.starts_with(owner_)) {
        if (!list.empty())
            log_warning("node.state: ignored {}/versions, which is damaged or belongs to another service",
                        directory_);
        return out;
    }

    std::istringstream lines(list.substr(owner_.size()));
    std::string role;
    for (rollout::VersionId id; lines >> role >> id.number >> id.sha256;) {
        if (role == "signed") {
            out.signature = id.sha256;
            continue;
        }
        if (role != "served" && role != "accepted") {
            return Error{
                fmt::format("node.state: {}/versions has a format that this version does not read. Start the "
                            "version of Outrider that wrote the file, or delete the file to fetch the "
                            "config version from the control plane",
                            directory_)};
        }
        if (id.number == 0) {
            out.never_rolled_out = true;
            continue;
        }
        rollout::Version& version = role == "served" ? out.current : out.accepted;
        version = {id, nullptr};
        if (std::string text = read(kTextFile + id.sha256); rollout::sha256_of(text) != id.sha256) {
            log_warning("node.state: the text of version {} in {} is missing or damaged", id.number,
                        directory_);
        } else if (!text.empty()) {
            version.text = std::make_shared<const std::string>(std::move(text));
        }
    }
    std::istringstream(read("trying")) >> role >> out.trying.number >> out.trying.sha256;
    return out;
}

// Writes `text` to the file, or removes the file if `text` is empty. An unchanged file is skipped to avoid a
// sync, because most saves change only one file.
Result<void> VersionFiles::write(const std::string& name, const std::string& text) const {
    wal::FileSystem& files = wal::posix_files();
    if (read(name) == text) return {};
    if (!text.empty()) return wal::write_file(files, directory_, name, text);
    wal::IoError error = files.remove(directory_ + "/" + name);
    if (!error) error = files.sync_directory(directory_);
    if (error) return wal::failed("remove", directory_ + "/" + name, error);
    return {};
}

// Runs every step even if an earlier one failed, and returns the first error. On a full disk, the writes
// fail, but the old config version's text can still be removed, which keeps a restart from serving it.
Result<void> VersionFiles::write_all(const rollout::Saved& saved) const {
    Result<void> result;
    const auto put = [&](const std::string& name, const std::string& text) {
        if (auto written = write(name, text); !written && result) result = std::move(written);
    };

    std::set<std::string> needed;
    for (const rollout::Version* const version : {&saved.current, &saved.accepted}) {
        const std::string name = kTextFile + version->id.sha256;
        if (version->text && needed.insert(name).second) put(name, *version->text);
    }

    const std::string served =
        saved.never_rolled_out ? "served 0 -\n" : version_line("served", saved.current.id);
    const std::string signature =
        saved.signature.empty() ? ""
                                : fmt::format("signed {} {}\n", saved.current.id.number, saved.signature);
    put("versions", owner_ + served + signature + version_line("accepted", saved.accepted.id));
    put("trying", version_line("trying", saved.trying));

    // Errors are ignored, because the next save tries again to remove the file.
    std::vector<std::string> names;
    (void)wal::posix_files().list(directory_, names);
    for (const std::string& name : names) {
        if (name.starts_with(kTextFile) && !needed.contains(name))
            (void)wal::posix_files().remove(directory_ + "/" + name);
    }
    return result;
}

void VersionFiles::save(rollout::Saved saved, std::function<void(std::string)> done) {
    if (!writer_) {
        done("");
        return;
    }
    writer_->submit([this, saved = std::move(saved), done = std::move(done)] {
        const Result<void> written = write_all(saved);
        const std::string error = written ? "" : "node.state: " + written.error().message;
        if (!error.empty()) log_error("{}", error);
        done(error);
    });
}

std::optional<std::string> VersionFiles::saved_endpoints(const rollout::Keys& service) const {
    const std::string head = service.registry() + "\n";
    const std::string text = writer_ ? read(kEndpointsFile + service.service) : "";
    return text.starts_with(head) ? std::optional(text.substr(head.size())) : std::nullopt;
}

void VersionFiles::save_endpoints(const rollout::Keys& service, const std::string& lines) {
    if (!writer_) return;
    const std::string name = kEndpointsFile + service.service;
    endpoints_[name] = std::make_shared<const std::string>(service.registry() + "\n" + lines);
    // If the disk is slow, skip any list that a newer one has replaced in the meantime.
    writer_->submit([this, name, newest = std::weak_ptr(endpoints_[name])] {
        const auto text = newest.lock();
        if (!text) return;
        if (const auto written = write(name, *text); !written)
            log_warning("node.state: {}; a restart may need the control plane", written.error().message);
    });
}

}  // namespace outrider::proxy
