#include "control/api/election.h"

#include <utility>

#include <fmt/format.h>

#include "base/check.h"

namespace outrider::api {
namespace {

store::Compare create_revision_equals(const std::string& key, store::Revision revision) {
    store::Compare compare;
    compare.range.key = key;
    compare.target = store::Compare::Target::kCreate;
    compare.number = revision.value;
    return compare;
}

store::RangeRequest one_by_creation(const std::string& name, store::RangeRequest::Order order) {
    store::RangeRequest range;
    range.range = election_range(name);
    range.limit = 1;
    range.order = order;
    range.target = store::RangeRequest::Target::kCreate;
    return range;
}

}  // namespace

std::string Candidate::key() const {
    return fmt::format("{}/{:x}", name, lease.value);
}

store::TxnRequest enter(const Candidate& candidate) {
    store::PutRequest put;
    put.key = candidate.key();
    put.value = candidate.value;
    put.lease = candidate.lease;

    store::RangeRequest own;
    own.range.key = put.key;
    own.keys_only = true;

    store::TxnRequest txn;
    txn.success = {{put}, {own}};
    return txn;
}

Entered entered_at(const store::Response& response) {
    const auto* txn = std::get_if<store::TxnResponse>(&response.body);
    require(txn != nullptr && txn->responses.size() == 2, "the response must belong to enter()");
    const auto* own = std::get_if<store::RangeResponse>(&txn->responses.back().body);
    require(own != nullptr && own->kvs.size() == 1, "the candidate's key must be in the response");
    return {own->kvs.front().create_revision, own->kvs.front().mod_revision};
}

store::TxnRequest withdraw(const Candidate& candidate, Entered entered) {
    store::Compare no_later_call = create_revision_equals(candidate.key(), entered.written);
    no_later_call.target = store::Compare::Target::kMod;
    store::TxnRequest erase;
    erase.compare = {no_later_call};
    erase.success = {{store::DeleteRequest{.range = {candidate.key(), {}}}}};
    if (entered.created == entered.written) return erase;

    // The key was created by an earlier call with the same lease. If no other candidate's key is older, that
    // earlier call may hold the lock, so the key must be kept.
    store::Compare first_in_line = create_revision_equals({}, {entered.created.value - 1});
    first_in_line.range = election_range(candidate.name);
    first_in_line.result = store::Compare::Result::kGreater;
    store::TxnRequest txn;
    txn.compare = {first_in_line};
    txn.failure = {{erase}};
    return txn;
}

store::RangeRequest before(const Candidate& candidate, store::Revision entered) {
    store::RangeRequest range = one_by_creation(candidate.name, store::RangeRequest::Order::kDescend);
    range.max_create_revision = {entered.value - 1};
    return range;
}

store::RangeRequest leader_of(const std::string& name) {
    return one_by_creation(name, store::RangeRequest::Order::kAscend);
}

store::KeyRange election_range(const std::string& name) {
    return {name + '/', name + '0'};  // '0' follows '/'
}

store::TxnRequest if_created_at(const std::string& key, store::Revision entered, store::Op op) {
    store::TxnRequest txn;
    txn.compare = {create_revision_equals(key, entered)};
    txn.success = {std::move(op)};
    return txn;
}

}  // namespace outrider::api
