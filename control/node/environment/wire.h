// Converts the plain values of consensus to messages (control/proto/node.proto) and back. Pure.
//
// Decoding validates what the core does not: types must be known, and configurations sorted and
// within their bound.
#pragma once

#include "base/result.h"
#include "control/proto/node.pb.h"
#include "control/raft/message.h"
#include "control/raft/types.h"

namespace outrider::node {

namespace proto = outrider::control::node;

// These fill `out`, which must be an empty message.
void to_proto(const raft::Configuration& in, proto::Configuration& out);
void to_proto(const raft::Entry& in, proto::Entry& out);
void to_proto(const raft::SnapshotMeta& in, proto::SnapshotMeta& out);
void to_proto(const raft::Message& in, proto::RaftMessage& out);

// These fail for an unknown type or an invalid configuration. Where `in` is not const, they move the bytes of
// commands and chunks out of it. `from` and `to` are not on the wire, but known from the connection.
Result<raft::ConfigurationRef> from_proto(const proto::Configuration& in);
Result<raft::Entry> from_proto(proto::Entry& in);
Result<raft::SnapshotMeta> from_proto(const proto::SnapshotMeta& in);
Result<raft::Message> from_proto(proto::RaftMessage& in, raft::NodeId from, raft::NodeId to);

}  // namespace outrider::node
