// /v3/maintenance/snapshot streams the state in pieces. As in etcd, each piece says how many bytes remain.
// The bytes are a snapshot file (snapshot_file.h) followed by its SHA-256.
//
// A backup begins like a linearizable read, so it has every write that was acknowledged before the request.
//
// The state is first written to an unlinked file while the node keeps serving. The stream then advances as
// fast as the client reads.
#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "base/sha256.h"
#include "base/wal/files.h"
#include "control/node/api/handlers.h"
#include "control/node/storage/backup.h"

namespace outrider::node {
namespace {

constexpr std::uint64_t kPieceBytes = std::uint64_t{192} << 10;
constexpr std::uint64_t kSectorBytes = 512;

class BackupCall final : public BufferedCall {
  public:
    using BufferedCall::BufferedCall;

  private:
    void run() override;
    void on_readable() override;
    void on_response_drained() override {
        if (file_ != nullptr) send_pieces();
    }
    // A truncated backup must not look complete. A gRPC stream can end with an error status, but a JSON
    // response has to be aborted.
    void stop() override {
        if (is_grpc()) {
            ApiCall::stop();
            return;
        }
        abort();
    }
    void release() override { file_.reset(); }

    void begin_sending();
    void send_pieces();
    void send_piece(std::string_view piece);

    std::shared_ptr<wal::File> file_;  // set while sending
    std::uint64_t file_bytes_ = 0;
    std::uint64_t sent_bytes_ = 0;  // of the file
    Sha256 digest_;
};

void BackupCall::run() {
    if (client_.request().value_of(kStaleBackupField) == "true") {
        on_readable();
        return;
    }
    node().read(*this);
}

void BackupCall::on_readable() {
    const bool begun =
        node().backup([this, still_active = active_flag()](std::shared_ptr<wal::File> file,
                                                           std::uint64_t bytes, const std::string& problem) {
            if (!*still_active) return;
            const uv::Loop::Event event(server_.loop());
            if (file == nullptr && problem.empty()) {
                refuse(api::kLeaderChanged);
                return;
            }
            if (file == nullptr) {
                respond(api::refuse(api::Code::kFailedPrecondition, "backup failed: " + problem));
                return;
            }
            file_ = std::move(file);
            file_bytes_ = bytes;
            begin_sending();
        });
    if (!begun) refuse(api::kTooManyRequests);
}

void BackupCall::begin_sending() {
    server_.add_stream(*this);
    // etcdctl requires the data before the SHA-256 to be a multiple of 512 bytes long. Pad the start of the
    // backup with zeros, which read_backup() skips.
    if (is_grpc()) send_piece(std::string(kSectorBytes - file_bytes_ % kSectorBytes, '\0'));
    send_pieces();
}

void BackupCall::send_pieces() {
    const ActiveFlag still_active = active_flag();
    std::string piece;
    while (*still_active && !client_.blocked()) {
        if (sent_bytes_ == file_bytes_) {
            const Sha256::Digest digest = digest_.finish();
            write(responder().snapshot_chunk(std::string(digest.begin(), digest.end()), 0));
            end_stream();
            return;
        }
        piece.resize(std::min(kPieceBytes, file_bytes_ - sent_bytes_));
        const wal::File::Count count = file_->read_at(sent_bytes_, piece);
        if (count.error || count.bytes != piece.size()) {
            abort();
            return;
        }
        sent_bytes_ += piece.size();
        send_piece(piece);
        server_.loop().flush();
    }
}

void BackupCall::send_piece(std::string_view piece) {
    digest_.add(piece);
    write(responder().snapshot_chunk(piece, file_bytes_ - sent_bytes_ + Sha256::kBytes));
}

}  // namespace

ApiCall* new_backup_call(CallSetup setup) {
    return new BackupCall(std::move(setup));
}

}  // namespace outrider::node
