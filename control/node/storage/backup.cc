#include "control/node/storage/backup.h"

#include <algorithm>
#include <cerrno>
#include <optional>
#include <utility>

#include <fmt/format.h>
#include <google/protobuf/util/json_util.h>
#include <openssl/evp.h>

#include "base/hex.h"
#include "base/random.h"
#include "base/sha256.h"
#include "base/wal/durable_file.h"
#include "control/api/command.h"
#include "control/node/environment/identity.h"
#include "control/node/environment/restore_wait.h"
#include "control/node/storage/snapshot_file.h"
#include "control/node/storage/storage.h"
#include "control/proto/rpc.pb.h"

namespace outrider::node {
namespace {

constexpr std::size_t kReadBytes = std::size_t{1} << 20;

struct Loaded {
    SnapshotParser::Snapshot snapshot;
    Sha256::Digest digest{};
    std::uint64_t bytes = 0;
};

// etcd's backup is a bbolt database, whose first page has a magic number after its header of 16 bytes.
bool begins_etcd_backup(std::string_view bytes) {
    constexpr std::size_t kPageHeaderBytes = 16;
    return bytes.size() > kPageHeaderBytes && bytes.substr(kPageHeaderBytes).starts_with("\xed\xda\x0c\xed");
}

// Reads a backup, which is a snapshot file followed by its SHA-256.
Result<Loaded> load(wal::FileSystem& files, const std::string& name,
                    SnapshotParser::Records records = SnapshotParser::Records::kKeep) {
    auto opened = files.open(name, wal::FileSystem::OpenMode::kRead);
    if (opened.error) return failed("open", name, opened.error);
    const wal::File::Count size = opened.file->size();
    if (size.error) return failed("read", name, size.error);
    if (size.bytes < Sha256::kBytes) return Error{name + ": too short to be a backup"};

    const std::uint64_t end = size.bytes - Sha256::kBytes;
    SnapshotParser parser(records);
    Sha256 digest;
    std::string buffer;
    for (std::uint64_t offset = 0; offset < end; offset += buffer.size()) {
        buffer.resize(std::min<std::uint64_t>(kReadBytes, end - offset));
        const wal::File::Count count = opened.file->read_at(offset, buffer);
        if (count.error || count.bytes != buffer.size()) return failed("read", name, count.error);
        digest.add(buffer);
        // A backup that was taken by gRPC begins with zeros (api_backup.cc).
        const std::size_t zeros = offset == 0 ? std::min(buffer.find_first_not_of('\0'), buffer.size()) : 0;
        const auto added = parser.add(std::string_view(buffer).substr(zeros));
        if (!added && offset == 0 && begins_etcd_backup(buffer)) {
            return Error{name +
                         ": this is a backup of etcd, whose format Outrider cannot read. Save and restore "
                         "etcd's backups with `etcdctl snapshot`"};
        }
        if (!added) return added.error().with_context(fmt::format("{}: damaged, or not a backup", name));
    }

    buffer.resize(Sha256::kBytes);
    if (const wal::File::Count count = opened.file->read_at(end, buffer);
        count.error || count.bytes != buffer.size())
        return failed("read", name, count.error);
    const Sha256::Digest computed = digest.finish();
    if (!std::equal(computed.begin(), computed.end(), buffer.begin(),
                    [](unsigned char a, char b) { return a == static_cast<unsigned char>(b); }))
        return Error{name + ": damaged or incomplete: the SHA-256 does not match"};

    auto snapshot = parser.finish();
    if (!snapshot) return snapshot.error().with_context(name);
    if (snapshot->store->applied_index() == 0)
        return Error{name + ": the node had no data yet; save the backup from another node"};
    return Loaded{std::move(*snapshot), computed, size.bytes};
}

BackupStatus status_of(const Loaded& loaded) {
    const store::Store& store = *loaded.snapshot.store;
    BackupStatus out;
    out.cluster_id = loaded.snapshot.head.cluster_id;
    out.revision = store.revision().value;
    out.compacted = store.compacted().value;
    out.applied_index = store.applied_index();
    out.term = loaded.snapshot.head.meta.term.value;
    out.keys = loaded.snapshot.keys;
    out.leases = store.leases().all().size();
    out.bytes = loaded.bytes;
    out.sha256 = to_hex(loaded.digest);
    return out;
}

// Returns the `origin` for cluster_id_of(). The result is never 0, because 0 stands for a cluster that was
// not restored.
std::uint64_t origin_of(const Sha256::Digest& digest, std::int64_t revision) {
    std::uint64_t origin = 0;
    for (std::size_t i = 0; i < sizeof origin; ++i)
        origin = origin << 8 | digest[i];
    return (origin ^ mix64(static_cast<std::uint64_t>(revision))) | 1;
}

// Fails unless the directory is missing or holds only harmless leftovers. These are harmless: the lost+found
// directory of a new volume, the empty log of a node that waited to join, and the unfinished snapshot of a
// failed restore.
Result<void> check_no_data(wal::FileSystem& files, const std::string& directory) {
    std::vector<std::string> names;
    if (const wal::IoError error = files.list(directory, names); error && error.code != ENOENT)
        return failed("read", directory, error);
    std::erase_if(
        names, [](const std::string& name) { return name == "lost+found" || name.ends_with(".snap.tmp"); });
    if (names.empty()) return {};
    if (names.size() == 1 && names.front() == "wal") {
        const auto found = Storage::read(files, directory);
        if (found && !found->state.identity) return {};
    }
    return Error{directory +
                 " already exists and is not empty: stop its node and move its files away. Keep them until "
                 "the new cluster works"};
}

// Decodes padded base64. Protobuf's JSON parser takes several times as long.
std::optional<std::string> decode_blob(std::string_view text) {
    if (text.size() % 4 != 0 || text.size() > INT32_MAX) return std::nullopt;
    std::string bytes(text.size() / 4 * 3, '\0');
    const int size =
        EVP_DecodeBlock(reinterpret_cast<unsigned char*>(bytes.data()),
                        reinterpret_cast<const unsigned char*>(text.data()), static_cast<int>(text.size()));
    if (size != static_cast<int>(bytes.size())) return std::nullopt;
    for (const std::string_view padding : {"=", "=="}) {
        if (text.ends_with(padding)) bytes.pop_back();
    }
    return bytes;
}

}  // namespace

std::string parent_of(const std::string& path) {
    const std::size_t slash = path.rfind('/');
    if (slash == std::string::npos) return ".";
    return slash == 0 ? "/" : path.substr(0, slash);
}

Result<BackupPiece> parse_backup_line(std::string_view line) {
    constexpr std::string_view kBegin = "{\"result\":";
    const Error wrong{"the node's response is not part of a backup: " + std::string(line.substr(0, 200))};
    if (!line.starts_with(kBegin) || !line.ends_with('}')) return wrong;

    line.remove_prefix(kBegin.size());
    line.remove_suffix(1);
    constexpr std::string_view kBlobBegin = "\"blob\":\"";
    const std::size_t name = line.find(kBlobBegin);
    if (name == std::string_view::npos) return wrong;
    const std::size_t begin = name + kBlobBegin.size();
    const std::size_t end = std::min(line.find('"', begin), line.size());
    std::optional<std::string> blob = decode_blob(line.substr(begin, end - begin));

    const std::string without_blob = std::string(line.substr(0, begin)).append(line.substr(end));
    control::v3::SnapshotResponse message;
    google::protobuf::util::JsonParseOptions options;
    options.ignore_unknown_fields = true;
    if (!blob || !google::protobuf::util::JsonStringToMessage(without_blob, &message, options).ok())
        return wrong;
    return BackupPiece{std::move(*blob), message.remaining_bytes()};
}

Result<BackupStatus> scan_backup(wal::FileSystem& files, const std::string& file) {
    const auto loaded = load(files, file, SnapshotParser::Records::kCheckOnly);
    if (!loaded) return loaded.error();
    return status_of(*loaded);
}

Result<BackupStatus> read_backup(wal::FileSystem& files, const std::string& file) {
    const auto loaded = load(files, file);
    if (!loaded) return loaded.error();
    return status_of(*loaded);
}

Result<void> save_stopped_node(wal::FileSystem& files, const std::string& directory,
                               const std::string& file) {
    const auto found = Storage::read(files, directory);
    if (!found) return found.error().with_context("cannot read the data of a stopped node");
    if (!found->state.identity) return Error{directory + " does not contain a node's data"};

    SnapshotHead head{found->state.identity->cluster_id, found->state.snapshot};
    for (const raft::Entry& entry : found->state.entries) {
        if (entry.type == raft::EntryType::kCommand) {
            const auto command = api::decode_command(*entry.command.data);
            if (!command) return command.error().with_context(fmt::format("entry {}", entry.index.value));
            found->store->apply(entry.index.value, *command);
        } else {
            found->store->skip(entry.index.value);
        }
        head.meta.index = entry.index;
        head.meta.term = entry.term;
    }

    const auto opened = files.open(file, wal::FileSystem::OpenMode::kCreate);
    if (opened.error) return failed("create", file, opened.error);
    store::SnapshotWriter writer(*found->store);
    Sha256 digest;
    std::uint64_t offset = 0;
    // next() appends to `bytes`, so the file header is written together with the first frame.
    for (std::string bytes = encode(head); writer.next(bytes); bytes.clear()) {
        if (auto written = write_all(*opened.file, file, offset, bytes); !written) return written;
        digest.add(bytes);
        offset += bytes.size();
    }

    const Sha256::Digest sum = digest.finish();
    if (auto written = write_all(*opened.file, file, offset, std::string(sum.begin(), sum.end())); !written)
        return written;
    if (const wal::IoError error = opened.file->sync_data()) return failed("sync", file, error);
    return {};
}

Result<BackupStatus> restore_backup(wal::FileSystem& files, const std::string& file,
                                    const config::ControlSettings& settings, std::int64_t revision) {
    if (auto empty = check_no_data(files, settings.data); !empty) return empty.error();
    auto loaded = load(files, file);
    if (!loaded) return loaded.error();
    const BackupStatus status = status_of(*loaded);
    if (revision <= status.revision)
        return Error{
            fmt::format("--revision must be above the backup's revision, {}. Without --revision, this "
                        "command proposes a number",
                        status.revision)};
    loaded->snapshot.store->bump_revision(revision - status.revision);
    loaded->snapshot.store->add_lease(kRestoreMark, kRestoreWaitMax.count());

    const Identity identity = bootstrap_identity(settings, origin_of(loaded->digest, revision));
    raft::SnapshotMeta meta = loaded->snapshot.head.meta;
    meta.configuration = identity.founders;

    auto storage = Storage::open(files, settings.data, settings.segment_bytes.value);
    if (!storage) return storage.error();
    const SnapshotHead head{identity.cluster_id, meta};
    if (auto written = write_snapshot_file(files, settings.data, head, *loaded->snapshot.store); !written)
        return written.error();
    if (auto begun = (*storage)->begin(identity, &meta); !begun) return begun.error();
    return status;
}

}  // namespace outrider::node
