// The snapshot file format. A lagging node receives the same bytes. Pure.
//
//    0   8  magic: "OUTRSNP\n"
//    8   4  format version: 1
//   12   4  length of the header
//   16   …  header: control.node.SnapshotHeader
//    …   8  check: XXH3_64 of all bytes before it
//    …      the state: control/store/snapshot.h, which has its own checksums and end marker
// Integers are little-endian. The name is snapshot-INDEX.snap, with twenty digits. A .tmp file is unfinished
// and gets deleted.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"
#include "control/raft/types.h"
#include "control/store/snapshot.h"

namespace outrider::node {

inline constexpr std::uint32_t kSnapshotFormat = 1;
inline constexpr std::size_t kSnapshotHeaderBytesMax = std::size_t{64} << 10;

struct SnapshotHead {
    std::uint64_t cluster_id = 0;
    raft::SnapshotMeta meta;
};

// Returns the beginning of a snapshot file, up to and including the check. The state follows it.
std::string encode(const SnapshotHead& head);

// Returns the file name, without a directory, of the snapshot whose last entry is `index`.
std::string snapshot_name(raft::LogIndex index);

// Returns the index in a snapshot's file name, or nothing for any other name.
std::optional<raft::LogIndex> parse_snapshot_name(std::string_view name);

// Rebuilds a store from a snapshot file. After an error in add(), every call returns that error.
class SnapshotParser {
  public:
    using Records = store::SnapshotReader::Records;
    explicit SnapshotParser(Records records = Records::kKeep) : reader_(records) {}

    // Reads the next piece, which may have any size. Fails if the file is damaged or has a newer format.
    Result<void> add(std::string_view bytes);

    struct Snapshot {
        SnapshotHead head;
        std::unique_ptr<store::Store> store;
        std::uint64_t keys = 0;
    };

    // Returns the snapshot after the last piece. Fails if the file is incomplete, or contradicts its header.
    Result<Snapshot> finish();

  private:
    // Parses the file header from pending_. Returns false if more bytes are needed.
    Result<bool> read_head();

    std::string pending_;  // until the header is complete
    std::optional<SnapshotHead> head_;
    store::SnapshotReader reader_;
    std::string error_;
};

}  // namespace outrider::node
