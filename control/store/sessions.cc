#include "control/store/sessions.h"

#include "control/store/varint.h"

namespace outrider::store {
namespace {

constexpr int kResponseDepthMax = 32;

// A stored body begins with its index in the variant Response::body, or OpResponse::body.
enum class BodyTag : std::uint8_t { kNone, kPut, kDelete, kTxn, kLeaseGrant };
enum class OpBodyTag : std::uint8_t { kNone, kRange, kPut, kDelete, kTxn };

void encode(Encoder& out, const KeyValue& kv) {
    out.text(kv.key);
    out.signed_number(kv.create_revision.value);
    out.signed_number(kv.mod_revision.value);
    out.signed_number(kv.version);
    out.text(kv.value);
    out.signed_number(kv.lease.value);
}

void encode(Encoder& out, const std::vector<KeyValue>& kvs) {
    out.number(kvs.size());
    for (const KeyValue& kv : kvs)
        encode(out, kv);
}

void encode(Encoder& out, const TxnResponse& txn);

struct BodyEncoder {
    Encoder& out;
    void operator()(std::monostate) const {}
    void operator()(const RangeResponse& response) const {
        encode(out, response.kvs);
        out.byte(response.more ? 1 : 0);
        out.signed_number(response.count);
    }
    void operator()(const PutResponse& response) const {
        out.byte(response.prev_kv ? 1 : 0);
        if (response.prev_kv) encode(out, *response.prev_kv);
    }
    void operator()(const DeleteResponse& response) const {
        out.signed_number(response.deleted);
        encode(out, response.prev_kvs);
    }
    void operator()(const TxnResponse& response) const { encode(out, response); }
    void operator()(const LeaseGrantResponse& response) const {
        out.signed_number(response.id.value);
        out.signed_number(response.ttl_seconds);
    }
};

template <typename Body>
void encode_body(Encoder& out, const Body& body) {
    out.byte(static_cast<std::uint8_t>(body.index()));
    std::visit(BodyEncoder{out}, body);
}

void encode(Encoder& out, const TxnResponse& txn) {
    out.byte(txn.succeeded ? 1 : 0);
    out.number(txn.responses.size());
    for (const OpResponse& response : txn.responses) {
        out.signed_number(response.revision.value);
        encode_body(out, response.body);
    }
}

KeyValue decode_kv(Decoder& in) {
    return {.key = std::string(in.text()),
            .create_revision = {in.signed_number()},
            .mod_revision = {in.signed_number()},
            .version = in.signed_number(),
            .value = std::string(in.text()),
            .lease = {in.signed_number()}};
}

std::vector<KeyValue> decode_kvs(Decoder& in) {
    std::vector<KeyValue> kvs;
    for (std::uint64_t n = in.number(); n > 0 && in.ok(); --n)
        kvs.push_back(decode_kv(in));
    return kvs;
}

PutResponse decode_put(Decoder& in) {
    PutResponse put;
    if (in.byte() != 0) put.prev_kv = decode_kv(in);
    return put;
}

DeleteResponse decode_delete(Decoder& in) {
    return {.deleted = in.signed_number(), .prev_kvs = decode_kvs(in)};
}

RangeResponse decode_range(Decoder& in) {
    return {.kvs = decode_kvs(in), .more = in.byte() != 0, .count = in.signed_number()};
}

TxnResponse decode_txn(Decoder& in, int depth_left) {
    TxnResponse txn;
    if (depth_left == 0) in.fail();
    txn.succeeded = in.byte() != 0;
    for (std::uint64_t n = in.number(); n > 0 && in.ok(); --n) {
        OpResponse op;
        op.revision = {in.signed_number()};
        switch (static_cast<OpBodyTag>(in.byte())) {
            case OpBodyTag::kNone:
                break;
            case OpBodyTag::kRange:
                op.body = decode_range(in);
                break;
            case OpBodyTag::kPut:
                op.body = decode_put(in);
                break;
            case OpBodyTag::kDelete:
                op.body = decode_delete(in);
                break;
            case OpBodyTag::kTxn:
                op.body = decode_txn(in, depth_left - 1);
                break;
            default:
                in.fail();
        }
        txn.responses.push_back(std::move(op));
    }
    return txn;
}

}  // namespace

std::string encode_stored_response(const Response& response) {
    std::string bytes;
    Encoder out(bytes);
    out.byte(static_cast<std::uint8_t>(response.status));
    out.signed_number(response.revision.value);
    out.number(response.session.value);
    encode_body(out, response.body);
    if (bytes.size() > kStoredResponseBytesMax) bytes.clear();
    return bytes;
}

std::optional<Response> decode_stored_response(std::string_view bytes) {
    Decoder in(bytes);
    Response response;
    const std::uint8_t status = in.byte();
    if (status > static_cast<std::uint8_t>(Status::kSessionResponseGone)) in.fail();
    response.status = static_cast<Status>(status);
    response.revision = {in.signed_number()};
    response.session = {in.number()};

    switch (static_cast<BodyTag>(in.byte())) {
        case BodyTag::kNone:
            break;
        case BodyTag::kPut:
            response.body = decode_put(in);
            break;
        case BodyTag::kDelete:
            response.body = decode_delete(in);
            break;
        case BodyTag::kTxn:
            response.body = decode_txn(in, kResponseDepthMax);
            break;
        case BodyTag::kLeaseGrant:
            response.body = LeaseGrantResponse{.id = {in.signed_number()}, .ttl_seconds = in.signed_number()};
            break;
        default:
            in.fail();
    }
    if (!in.ok() || !in.at_end()) return std::nullopt;
    return response;
}

bool SessionTable::open(SessionId id, std::int64_t now_millis) {
    if (sessions_.size() >= kSessionsMax) return false;
    restore(id, {.sequence = 0, .used_millis = now_millis, .revision = {}, .stored_response = {}});
    return true;
}

void SessionTable::restore(SessionId id, Session session) {
    by_use_.emplace(session.used_millis, id);
    sessions_.insert_or_assign(id, std::move(session));
}

void SessionTable::close(SessionId id) {
    const auto it = sessions_.find(id);
    if (it == sessions_.end()) return;
    by_use_.erase({it->second.used_millis, id});
    sessions_.erase(it);
}

SessionTable::DedupResult SessionTable::check_duplicate(SessionId id, std::uint64_t sequence) const {
    const auto it = sessions_.find(id);
    if (it == sessions_.end()) return DedupResult::kUnknown;
    if (sequence > it->second.sequence) return DedupResult::kApply;
    if (sequence == it->second.sequence && sequence != 0) return DedupResult::kDuplicate;
    return DedupResult::kStale;
}

Response SessionTable::replay(SessionId id) const {
    const Session& session = sessions_.at(id);
    if (auto stored_response = decode_stored_response(session.stored_response))
        return std::move(*stored_response);
    Response gone;
    gone.status = Status::kSessionResponseGone;
    gone.revision = session.revision;
    return gone;
}

void SessionTable::record_response(SessionId id, std::uint64_t sequence, std::int64_t now_millis,
                                   const Response& response) {
    const auto it = sessions_.find(id);
    if (it == sessions_.end()) return;  // the command closed it
    Session& session = it->second;
    by_use_.erase({session.used_millis, id});
    by_use_.emplace(now_millis, id);
    session = {sequence, now_millis, response.revision, encode_stored_response(response)};
}

void SessionTable::expire(std::int64_t now_millis) {
    while (!by_use_.empty() && by_use_.begin()->first < now_millis - kSessionIdleMillis)
        close(by_use_.begin()->second);
}

}  // namespace outrider::store
