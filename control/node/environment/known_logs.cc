#include "control/node/environment/known_logs.h"

#include "base/check.h"
#include "control/node/environment/frame.h"
#include "control/node/environment/wire.h"

namespace outrider::node {

KnownLogs::LogMatch KnownLogs::match(raft::NodeId node, std::uint64_t log) const {
    const std::uint64_t remembered = of(node);
    if (remembered == 0) return LogMatch::kNew;
    return remembered == log ? LogMatch::kKnown : LogMatch::kMismatch;
}

std::uint64_t KnownLogs::of(raft::NodeId node) const {
    const auto it = logs_.find(node);
    return it == logs_.end() ? 0 : it->second;
}

void KnownLogs::remember(raft::NodeId node, std::uint64_t log) {
    require(match(node, log) == LogMatch::kNew, "a member's log is remembered once");
    logs_.emplace(node, log);
}

bool KnownLogs::forget_others(const raft::Configuration& members) {
    return std::erase_if(logs_, [&](const auto& known) { return members.find(known.first) == nullptr; }) != 0;
}

std::string encode(const KnownLogs& logs) {
    proto::KnownLogs out;
    out.set_format(kKnownLogsFormat);
    for (const auto& [node, log] : logs.logs_) {
        proto::KnownLog& entry = *out.add_logs();
        entry.set_node_id(node.value);
        entry.set_log_id(log);
    }
    std::string bytes;
    append_frame(out.SerializeAsString(), bytes);
    return bytes;
}

Result<KnownLogs> parse_known_logs(std::string_view bytes) {
    FrameReader reader(kKnownLogsBytesMax);
    reader.add(bytes);
    const auto payload = reader.next();
    if (!payload || !*payload || (*payload)->size() + kPeerFrameHeaderBytes != bytes.size())
        return Error{"its length or its checksum is wrong"};

    proto::KnownLogs in;
    if (!in.ParseFromArray((*payload)->data(), static_cast<int>((*payload)->size())))
        return Error{"its bytes are malformed"};
    if (in.format() > kKnownLogsFormat)
        return Error{"it has format " + std::to_string(in.format()) +
                     ", but this version reads formats up to " + std::to_string(kKnownLogsFormat) +
                     ": start it with the newer outrider that wrote it"};

    KnownLogs out;
    for (const proto::KnownLog& known : in.logs()) {
        if (known.log_id() == 0 || out.of({known.node_id()}) != 0)
            return Error{"it lists a member twice, or a member without a log"};
        out.remember({known.node_id()}, known.log_id());
    }
    return out;
}

}  // namespace outrider::node
