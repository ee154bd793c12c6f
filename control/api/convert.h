// Converts between the store's plain values and the messages of control/proto, without validation.
#pragma once

#include <string>

#include "control/proto/kv.pb.h"
#include "control/store/record.h"
#include "control/store/types.h"

namespace outrider::api {

namespace v3 = outrider::control::v3;

store::RangeRequest from_proto(const v3::RangeRequest& in);
store::PutRequest from_proto(const v3::PutRequest& in);
store::DeleteRequest from_proto(const v3::DeleteRangeRequest& in);
// Protobuf's parsers limit the nesting depth to 100.
store::TxnRequest from_proto(const v3::TxnRequest& in);

void to_proto(const store::RangeRequest& in, v3::RangeRequest& out);
void to_proto(const store::PutRequest& in, v3::PutRequest& out);
void to_proto(const store::DeleteRequest& in, v3::DeleteRangeRequest& out);
void to_proto(const store::TxnRequest& in, v3::TxnRequest& out);

void to_proto(const store::KeyValue& in, v3::KeyValue& out);
void to_proto(const store::Record& in, v3::KeyValue& out, bool keys_only = false);
// These three leave the response header unset.
void to_proto(const store::RangeResponse& in, v3::RangeResponse& out);
void to_proto(const store::PutResponse& in, v3::PutResponse& out);
void to_proto(const store::DeleteResponse& in, v3::DeleteRangeResponse& out);
// Sets the headers of the nested operations. As in etcd, they carry only a revision.
void to_proto(const store::TxnResponse& in, v3::TxnResponse& out);

// Prints a response as etcd's gateway does.
std::string to_json(const google::protobuf::Message& message);

}  // namespace outrider::api
