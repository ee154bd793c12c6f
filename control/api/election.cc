#include "control/api/election.h"

#include <utility>

#include <fmt/format.h>

#include "base/check.h"

namespace outrider::api {
namespace {

store::Compare created(const std::string& key, store::Revision revision) {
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
    store::Compare same_value;
    same_value.range.key = put.key;
    same_value.target = store::Compare::Target::kValue;
    same_value.value = put.value;
    store::TxnRequest proclaim;
    proclaim.compare = {same_value};
    proclaim.failure = {{put}};
    store::TxnRequest txn;
    txn.compare = {created(put.key, {})};
    txn.success = {{put}};
    txn.failure = {{own}, {proclaim}};
    return txn;
}

store::Revision entered_at(const store::Response& response) {
    const auto* txn = std::get_if<store::TxnResponse>(&response.body);
    require(txn != nullptr && !txn->responses.empty(), "the response must belong to enter()");
    if (txn->succeeded) return response.revision;
    const auto* own = std::get_if<store::RangeResponse>(&txn->responses.front().body);
    require(own != nullptr && own->kvs.size() == 1, "an existing candidate key must be in the response");
    return own->kvs.front().create_revision;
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
    txn.compare = {created(key, entered)};
    txn.success = {std::move(op)};
    return txn;
}

}  // namespace outrider::api
