#include "tests/sim/linearizability.h"

#include <algorithm>
#include <variant>

namespace outrider::sim {
namespace {

using store::Revision;
using store::Status;

std::string number(Revision revision) {
    return std::to_string(revision.value);
}

// Returns the expected response to a range request at a revision.
store::RangeResponse expected(const History& history, const store::RangeRequest& request, Revision at) {
    store::RangeResponse out;
    out.kvs = history.range(request.range, at);
    out.count = static_cast<std::int64_t>(out.kvs.size());
    const auto limit = static_cast<std::size_t>(request.limit);
    if (limit > 0 && out.kvs.size() > limit) {
        out.kvs.resize(limit);
        out.more = true;
    }
    for (store::KeyValue& kv : out.kvs) {
        if (request.keys_only) kv.value.clear();
    }
    return out;
}

bool equal(const store::RangeResponse& a, const store::RangeResponse& b) {
    return a.kvs == b.kvs && a.count == b.count && a.more == b.more;
}

class WriteCheck {
  public:
    WriteCheck(History& history, const Reply& reply, Revision floor)
        : history_(history), reply_(reply), at_(reply.revision), floor_(floor) {}

    void operator()(const store::PutRequest& put) {
        const auto* response = std::get_if<store::PutResponse>(&reply_.response.body);
        changed();
        check(response != nullptr && history_.changes(at_).size() == 1, "a put is one change");
        if (response != nullptr) check_put(put, *response, at_ + -1);
    }

    void operator()(const store::DeleteRequest& request) {
        const auto* response = std::get_if<store::DeleteResponse>(&reply_.response.body);
        if (response == nullptr) {
            check(false, "a deletion gets a deletion's response");
            return;
        }
        if (response->deleted == 0) {
            unchanged();
            check(history_.range(request.range, at_).empty(), "a deletion finds what is there");
            return;
        }
        changed();
        check(history_.changes(at_).size() == static_cast<std::size_t>(response->deleted),
              "a deletion's count is that of its changes");
        check_delete(request, *response);
    }

    void operator()(const store::TxnRequest& txn) {
        const auto* response = std::get_if<store::TxnResponse>(&reply_.response.body);
        if (response == nullptr) {
            check(false, "a transaction gets a transaction's response");
            return;
        }
        const auto& ops = response->succeeded ? txn.success : txn.failure;
        check(ops.size() == response->responses.size(), "a transaction has a response for each operation");
        const bool writes = std::any_of(response->responses.begin(), response->responses.end(), changes);
        if (writes)
            changed();
        else
            unchanged();
        const Revision before = writes ? at_ + -1 : at_;
        for (const store::Compare& compare : txn.compare) {
            const store::KeyValue* kv = history_.at(compare.range.key, before);
            std::int64_t have = 0;
            if (kv != nullptr) {
                have = compare.target == store::Compare::Target::kCreate ? kv->create_revision.value
                                                                         : kv->mod_revision.value;
            }
            check((have == compare.number) == response->succeeded, "a comparison sees the state before it");
        }
        for (std::size_t i = 0; i < std::min(ops.size(), response->responses.size()); ++i) {
            check_op(ops[i], response->responses[i], before);
        }
    }

    void operator()(const store::CompactRequest&) {
        unchanged();
        check(reply_.status != Status::kFutureRevision, "a revision that was known is not in the future");
    }
    void operator()(const store::LeaseGrantRequest&) { unchanged(); }
    void operator()(const store::LeaseRevokeRequest&) { unchanged(); }
    void operator()(const store::SessionOpenRequest&) {}
    void operator()(const store::SessionCloseRequest&) {}
    void operator()(const store::SessionsAgeRequest&) {}

    void check(bool holds, const std::string& what) {
        if (!holds)
            history_.violate("not linearizable: revision " + number(at_) + ": " + what + " (it does not)");
    }
    void changed() {
        if (at_ <= floor_) {
            history_.violate("not linearizable: a change got revision " + number(at_) + " though " +
                             number(floor_) + " was known before it began");
        }
    }
    void unchanged() {
        if (at_ < floor_) {
            history_.violate("not linearizable: a response of revision " + number(at_) + " though " +
                             number(floor_) + " was known before it was asked");
        }
    }

  private:
    static bool changes(const store::OpResponse& response) {
        if (std::holds_alternative<store::PutResponse>(response.body)) return true;
        const auto* deleted = std::get_if<store::DeleteResponse>(&response.body);
        return deleted != nullptr && deleted->deleted > 0;
    }

    void check_put(const store::PutRequest& put, const store::PutResponse& response, Revision before) {
        const store::KeyValue* kv = history_.at(put.key, at_);
        const store::KeyValue* old = history_.at(put.key, before);
        check(kv != nullptr && kv->mod_revision == at_ && kv->value == put.value && kv->lease == put.lease,
              "a put's value stands at its revision");
        check(kv != nullptr && kv->version == (old == nullptr ? 1 : old->version + 1) &&
                  kv->create_revision == (old == nullptr ? at_ : old->create_revision),
              "a put raises the key's version by one");
        if (!put.prev_kv) return;
        check(old == nullptr ? !response.prev_kv : response.prev_kv && *response.prev_kv == *old,
              "a put returns the previous value");
    }

    void check_delete(const store::DeleteRequest& request, const store::DeleteResponse& response) {
        const auto before = history_.range(request.range, at_ + -1);
        check(before.size() == static_cast<std::size_t>(response.deleted) &&
                  history_.range(request.range, at_).empty(),
              "a deletion leaves nothing of what was there");
        check(!request.prev_kv || response.prev_kvs == before, "a deletion returns the previous values");
    }

    void check_op(const store::Op& op, const store::OpResponse& response, Revision before) {
        if (const auto* put = std::get_if<store::PutRequest>(&op.request)) {
            const auto* body = std::get_if<store::PutResponse>(&response.body);
            check(body != nullptr, "a put gets a put's response");
            if (body != nullptr) check_put(*put, *body, before);
        }
        if (const auto* erase = std::get_if<store::DeleteRequest>(&op.request)) {
            const auto* body = std::get_if<store::DeleteResponse>(&response.body);
            check(body != nullptr, "a deletion gets a deletion's response");
            if (body != nullptr && body->deleted > 0) check_delete(*erase, *body);
        }
        if (const auto* range = std::get_if<store::RangeRequest>(&op.request)) {
            const auto* body = std::get_if<store::RangeResponse>(&response.body);
            check(body != nullptr && equal(*body, expected(history_, *range, at_)),
                  "a range in a transaction sees what was written before it");
        }
    }

    History& history_;
    const Reply& reply_;
    const Revision at_;
    const Revision floor_;
};

}  // namespace

void check_read(KeySpace& space, const Request& request, const Reply& reply, Revision floor) {
    History& history = space.history();
    const bool linearizable = request.kind == Request::Kind::kRead;
    const Revision asked = request.range.revision;
    if (linearizable && reply.revision < floor) {
        history.violate("not linearizable: a read saw revision " + number(reply.revision) + " though " +
                        number(floor) + " was known before it began");
    }
    history.record_seen(reply.revision);
    if (reply.status == Status::kCompacted) {
        if (asked >= history.compacted()) history.violate("a read is refused as compacted, which it is not");
        return;
    }
    if (reply.status == Status::kFutureRevision) {
        if (asked <= reply.revision || linearizable) history.violate("a read is refused as too early");
        return;
    }
    const Revision at = asked.value > 0 ? asked : reply.revision;
    if (reply.status != Status::kOk || !equal(reply.range, expected(history, request.range, at)))
        history.violate("not linearizable: a read did not see the state of revision " + number(at));
}

void check_write(KeySpace& space, const Request& request, const Reply& reply, Revision floor) {
    History& history = space.history();
    if (reply.status == Status::kSessionUnknown) return;
    WriteCheck check(history, reply, floor);
    if (reply.status == Status::kSessionResponseGone) {
        check.changed();
        check.check(!history.changes(reply.revision).empty(), "a command took effect at its revision");
    } else if (reply.status != Status::kOk) {
        check.unchanged();
    } else {
        std::visit(check, request.command.request);
    }
    history.record_seen(reply.revision);
}

}  // namespace outrider::sim
