// Serves the calls that change the members or move the leadership, with etcd's error messages. Unlike in
// etcd, a member added as a voter starts as a learner and is promoted once it has caught up, so it does not
// reduce availability in the meantime (Raft thesis 4.2.1).
#include <algorithm>
#include <utility>

#include "base/uv/acceptor.h"
#include "config/text/syntax.h"
#include "control/node/api/handlers.h"
#include "control/node/environment/identity.h"

namespace outrider::node {
namespace {

using ChangeKind = raft::ChangeMembership::Kind;

constexpr api::Problem kUrlExists{api::Code::kFailedPrecondition, "etcdserver: Peer URLs already exists"};
constexpr api::Problem kNotLearner{api::Code::kFailedPrecondition,
                                   "etcdserver: can only promote a learner member"};
constexpr api::Problem kTooFewStarted{
    api::Code::kFailedPrecondition, "etcdserver: re-configuration failed due to not enough started members"};
constexpr api::Problem kTooManyMembers{api::Code::kFailedPrecondition, "there are too many members"};
constexpr api::Problem kNodeDoesNotLead{api::Code::kFailedPrecondition, "etcdserver: not leader"};
constexpr api::Problem kBadTransferee{api::Code::kFailedPrecondition, "etcdserver: bad leader transferee"};

constexpr Duration kMovePollInterval = std::chrono::milliseconds(20);
constexpr unsigned kMovePollsMax = 250;

// Returns "host:port" if `urls` is exactly one valid URL. The scheme is optional and ignored, because
// control.tls decides about TLS.
std::optional<std::string> peer_address(const std::vector<std::string>& urls) {
    if (urls.size() != 1) return std::nullopt;
    std::string_view text = urls.front();
    if (text.starts_with("http://") || text.starts_with("https://")) text.remove_prefix(text.find("//") + 2);
    while (text.ends_with('/'))
        text.remove_suffix(1);
    const auto address = config::parse_host_port(text);
    if (!address) return std::nullopt;
    return config::to_string(*address);
}

api::Problem problem_of(raft::Refusal refusal, api::Call call) {
    switch (refusal) {
        case raft::Refusal::kNotMember:
            return api::kMemberNotFound;
        case raft::Refusal::kAlreadyMember:
            return call == api::Call::kMemberPromote ? kNotLearner : kUrlExists;
        case raft::Refusal::kNotCaughtUp:
            return api::kLearnerNotReady;
        case raft::Refusal::kTooFewVoters:
            return kTooFewStarted;
        case raft::Refusal::kTooManyMembers:
            return kTooManyMembers;
        default:
            return api::kUnhealthy;
    }
}

class MemberCall final : public BufferedCall {
  public:
    using BufferedCall::BufferedCall;

  private:
    void run() override;
    void on_members(raft::Refusal refusal) override;

    std::optional<std::uint64_t> added_member_;
};

void MemberCall::run() {
    const auto& members = node().members().members;
    const auto find_by_address = [&](const std::string& peer) {
        return std::find_if(members.begin(), members.end(), [&](const raft::Member& member) {
            return parse_member_address(member.address).peer == peer;
        });
    };

    raft::ChangeMembership change;
    if (const auto* add = std::get_if<api::MemberAdd>(&*request_)) {
        const auto peer = peer_address(add->peer_urls);
        if (!peer) {
            refuse(api::kMemberUrlsInvalid);
            return;
        }
        if (find_by_address(*peer) != members.end()) {
            refuse(kUrlExists);
            return;
        }
        added_member_ = added_node_id(node().identity().cluster_id, *peer, uv::random_seed()).value;
        change = {ChangeKind::kAddLearner,
                  {*added_member_},
                  to_string(MemberAddress{.name = "", .peer = *peer, .promote = !add->learner})};
    } else if (const auto* remove = std::get_if<api::MemberRemove>(&*request_)) {
        change = {ChangeKind::kRemove, {remove->id}, {}};
    } else if (const auto* promote = std::get_if<api::MemberPromote>(&*request_)) {
        change = {ChangeKind::kPromote, {promote->id}, {}};
    } else {
        const auto& update = std::get<api::MemberUpdate>(*request_);
        const auto peer = peer_address(update.peer_urls);
        if (!peer) {
            refuse(api::kMemberUrlsInvalid);
            return;
        }
        const raft::Member* member = node().members().find({update.id});
        if (member == nullptr) {
            refuse(api::kMemberNotFound);
            return;
        }
        const auto other = find_by_address(*peer);
        if (other != members.end() && other->id != member->id) {
            refuse(kUrlExists);
            return;
        }
        MemberAddress address = parse_member_address(member->address);
        address.peer = *peer;
        change = {ChangeKind::kUpdate, {update.id}, to_string(address)};
    }

    node().change_members(*this, std::move(change));
}

void MemberCall::on_members(raft::Refusal refusal) {
    if (refusal != raft::Refusal::kNone) {
        refuse(problem_of(refusal, call_));
        return;
    }
    const std::vector<api::Member> members = server_.members();
    const auto added = std::find_if(members.begin(), members.end(),
                                    [&](const api::Member& member) { return member.id == added_member_; });
    // Another client may have removed the new member already.
    if (added_member_ && added == members.end()) {
        refuse(api::kMemberNotFound);
        return;
    }
    respond(responder().members(members, added_member_ ? &*added : nullptr));
}

// Starts a leadership transfer, and polls until the target leads. The inherited timer starts the next poll.
class MoveLeaderCall final : public BufferedCall, private Timer {
  public:
    using BufferedCall::BufferedCall;

  private:
    void run() override {
        if (!node().leads()) {
            refuse(kNodeDoesNotLead);
            return;
        }
        if (!node().members().voter(target())) {
            refuse(kBadTransferee);
            return;
        }
        if (target() != node().identity().node) node().transfer_to(target());
        poll();
    }

    void on_timeout(Instant) override {
        if (active()) poll();
    }

    void poll() {
        if (node().core().leader() == target()) {
            respond(responder().empty());
            return;
        }
        ++polls_;
        if (polls_ == kMovePollsMax) {
            refuse(api::kTimeout);
            return;
        }
        server_.loop().schedule(*this, kMovePollInterval);
    }

    raft::NodeId target() const { return {std::get<api::MoveLeader>(*request_).id}; }

    unsigned polls_ = 0;
};

}  // namespace

ApiCall* new_member_call(CallSetup setup) {
    return new MemberCall(std::move(setup));
}

ApiCall* new_move_leader_call(CallSetup setup) {
    return new MoveLeaderCall(std::move(setup));
}

}  // namespace outrider::node
