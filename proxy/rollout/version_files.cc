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

std::string version_line(std::string_view role, const rollout::VersionId& id) {
    return id.number == 0 ? "" : fmt::format("{} {} {}\n", role, id.number, id.sha256);
}

}  // namespace

Result<rollout::Saved> VersionFiles::open(const std::string& directory, const rollout::Keys& keys) {
    if (directory.empty()) return rollout::Saved{};
    directory_ = directory;
    owner_ = keys.rollouts() + "\n";
    auto lock = wal::lock_directory(wal::posix_files(), directory_, "versions.lock");
    if (!lock) return Error{"node.state: " + lock.error()};
    lock_ = std::move(*lock);
    writer_ = std::make_unique<TaskThread>();
    return read_saved();
}

std::string VersionFiles::read(const std::string& name) const {
    auto text = wal::read_file(wal::posix_files(), directory_ + "/" + name, rollout::kTextBytesMax);
    return text ? std::move(*text) : std::string();
}

rollout::Saved VersionFiles::read_saved() const {
    rollout::Saved out;
    const std::string list = read("versions");
    if (!list.starts_with(owner_)) return out;
    std::istringstream lines(list.substr(owner_.size()) + read("trying"));
    std::string role;
    for (rollout::VersionId id; lines >> role >> id.number >> id.sha256;) {
        if (role == "trying") {
            out.trying = id;
        } else if (role == "crashed") {
            out.crashed.push_back(id);
        } else if (std::string text = read(kTextFile + id.sha256); rollout::sha256_of(text) != id.sha256) {
            log_warning("node.state: ignored version {}, whose text in {} is damaged", id.number, directory_);
        } else {
            rollout::Version& version = role == "served"   ? out.served
                                        : role == "before" ? out.before
                                                           : out.accepted;
            version = {id, text.empty() ? nullptr : std::make_shared<const std::string>(std::move(text))};
        }
    }
    return out;
}

// An empty text removes the file. An unchanged file costs no sync; most saves change only one.
Result<void> VersionFiles::write(const std::string& name, const std::string& text) const {
    wal::FileSystem& files = wal::posix_files();
    if (read(name) == text) return {};
    if (!text.empty()) return wal::write_file(files, directory_, name, text);
    wal::IoError error = files.remove(directory_ + "/" + name);
    if (!error) error = files.sync_directory(directory_);
    if (error) return wal::failed("remove", directory_ + "/" + name, error);
    return {};
}

Result<void> VersionFiles::write_versions(const rollout::Saved& saved) const {
    std::set<std::string> needed;
    for (const rollout::Version* const version : {&saved.served, &saved.before, &saved.accepted}) {
        const std::string name = kTextFile + version->id.sha256;
        if (!version->text || !needed.insert(name).second) continue;
        if (auto written = write(name, *version->text); !written) return written;
    }
    std::string list = owner_ + version_line("served", saved.served.id) +
                       version_line("before", saved.before.id) + version_line("accepted", saved.accepted.id);
    for (const rollout::VersionId& id : saved.crashed)
        list += version_line("crashed", id);
    if (auto written = write("versions", list); !written) return written;
    // A text that cannot be removed now is found again by the next save.
    std::vector<std::string> names;
    (void)wal::posix_files().list(directory_, names);
    for (const std::string& name : names) {
        if (name.starts_with(kTextFile) && !needed.contains(name))
            (void)wal::posix_files().remove(directory_ + "/" + name);
    }
    return {};
}

void VersionFiles::save(rollout::Saved saved, std::function<void(std::string)> done) {
    if (!writer_) return done("");
    writer_->submit([this, saved = std::move(saved), done = std::move(done)] {
        // `versions` records a crash before `trying` is removed. An orderly shutdown must remove `trying`
        // even on a full disk.
        const Result<void> listed = write_versions(saved);
        const Result<void> marked = write("trying", version_line("trying", saved.trying));
        const std::string error = listed && marked ? "" : "node.state: " + (listed ? marked : listed).error();
        if (!error.empty()) log_error("{}", error);
        done(error);
    });
}

}  // namespace outrider::proxy
