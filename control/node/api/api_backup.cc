// /v3/maintenance/snapshot streams the state in pieces, each with the remaining size, as etcd does. The bytes
// are a snapshot file (snapshot_file.h) followed by its SHA-256.
//
// The state is first written to an unlinked file while the node keeps serving. The stream then advances as
// fast as the client reads.
#include "control/node/api/api_backup.h"

#include <utility>

namespace outrider::node {
namespace {

constexpr std::uint64_t kPieceBytes = std::uint64_t{192} << 10;
constexpr std::uint64_t kSectorBytes = 512;

}  // namespace

void ApiCall::begin_backup() {
    const bool begun =
        server_.node().backup([this, alive = alive_](std::shared_ptr<wal::File> file, std::uint64_t bytes,
                                                     const std::string& problem) {
            if (!*alive) return;
            const uv::Loop::Event event(server_.loop());
            if (file == nullptr) {
                if (problem.empty())
                    refuse(api::kLeaderChanged);
                else
                    send(api::refuse(api::Code::kFailedPrecondition, "backup failed: " + problem));
                return;
            }
            stream_ = true;
            server_.add_stream(*this);
            backup_ = std::make_unique<Backup>();
            backup_->file = std::move(file);
            backup_->bytes = bytes;
            if (is_grpc()) {
                // etcdctl takes only whole sectors in front of the SHA-256. read_backup() skips these zeros.
                const std::string zeros(kSectorBytes - bytes % kSectorBytes, '\0');
                backup_->digest.add(zeros);
                write_line(responder().snapshot_chunk(zeros, bytes + Sha256::kBytes));
            }
            send_backup();
        });
    if (!begun) refuse(api::kTooManyRequests);
}

void ApiCall::begin_hash() {
    server_.node().hash([this, alive = alive_](const std::optional<Node::Hashed>& hashed) {
        if (!*alive) return;
        const uv::Loop::Event event(server_.loop());
        if (hashed)
            send(responder().hash(hashed->revision, hashed->digest));
        else
            refuse(api::kStopped);
    });
}

void ApiCall::send_backup() {
    std::string room;
    while (backup_ != nullptr && !client_.blocked()) {
        Backup& backup = *backup_;
        const std::uint64_t left = backup.bytes - backup.at;
        if (left == 0) {
            const Sha256::Digest digest = backup.digest.finish();
            backup_.reset();
            write_line(responder().snapshot_chunk(std::string(digest.begin(), digest.end()), 0));
            end_stream();
            return;
        }
        room.resize(std::min(kPieceBytes, left));
        const wal::File::Count count = backup.file->read_at(backup.at, room);
        if (count.error || count.bytes != room.size()) {
            backup_.reset();
            client_.abort();  // the client must notice truncation
            return;
        }
        backup.digest.add(room);
        backup.at += room.size();
        write_line(responder().snapshot_chunk(room, backup.bytes - backup.at + Sha256::kBytes));
        server_.loop().flush();
    }
}

}  // namespace outrider::node
