// Converts between the store's plain values and the messages of control/proto, without validation.
#pragma once

#include <string>

#include "control/proto/kv.pb.h"
#include "control/store/record.h"
#include "control/store/types.h"

namespace outrider::api {

namespace v3 = outrider::control::v3;

// These copy a parsed request. An unknown enum number becomes the enum's first value.
store::RangeRequest from_proto(const v3::RangeRequest& in);
store::PutRequest from_proto(const v3::PutRequest& in);
store::DeleteRequest from_proto(const v3::DeleteRangeRequest& in);

// Copies nested transactions recursively. Protobuf's parsers have limited their depth to 100.
store::TxnRequest from_proto(const v3::TxnRequest& in);

// These fill `out`, which must be an empty message.
void to_proto(const store::RangeRequest& in, v3::RangeRequest& out);
void to_proto(const store::PutRequest& in, v3::PutRequest& out);
void to_proto(const store::DeleteRequest& in, v3::DeleteRangeRequest& out);
void to_proto(const store::TxnRequest& in, v3::TxnRequest& out);

void to_proto(const store::KeyValue& in, v3::KeyValue& out);

// Copies a record. `keys_only` leaves out the value. A deletion has only its key and mod revision.
void to_proto(const store::Record& in, v3::KeyValue& out, bool keys_only = false);

// These three leave the response header unset.
void to_proto(const store::RangeResponse& in, v3::RangeResponse& out);
void to_proto(const store::PutResponse& in, v3::PutResponse& out);
void to_proto(const store::DeleteResponse& in, v3::DeleteRangeResponse& out);

// Leaves the outer header unset too. As in etcd, the header of each operation carries only a revision.
void to_proto(const store::TxnResponse& in, v3::TxnResponse& out);

// Returns the message as JSON with the schema's field names, as etcd's gateway writes it.
std::string to_json(const google::protobuf::Message& message);

}  // namespace outrider::api
