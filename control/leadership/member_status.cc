#include "control/leadership/member_status.h"

#include "control/proto/leadership.pb.h"

namespace outrider::leadership {
namespace {

using StatusProto = control::leadership::Status;

StatusProto to_proto(const MemberStatus& in) {
    StatusProto out;
    out.set_may_lead(in.may_lead);
    if (in.transfer) {
        out.mutable_transfer()->set_leader(in.transfer->leader);
        out.mutable_transfer()->set_to(in.transfer->to);
        out.mutable_transfer()->set_force(in.transfer->force);
    }

    if (in.position) {
        out.mutable_position()->set_token(in.position->token);
        out.mutable_position()->set_number(in.position->number);
    }

    out.set_unreachable_leader(in.unreachable_leader);
    return out;
}

MemberStatus from_proto(const StatusProto& in) {
    MemberStatus out;
    out.may_lead = in.may_lead();
    if (in.has_transfer()) out.transfer = {in.transfer().leader(), in.transfer().to(), in.transfer().force()};

    if (in.has_position()) out.position = {in.position().token(), in.position().number()};

    out.unreachable_leader = in.unreachable_leader();
    return out;
}

bool in_bounds(const StatusProto& in) {
    if (in.transfer().leader() > kTokenMax || in.transfer().to().size() > kNodeNameBytesMax) return false;

    if (in.position().token() > kTokenMax) return false;

    return in.unreachable_leader() <= kTokenMax;
}

}  // namespace

std::string encode(const MemberStatus& status) {
    return to_proto(status).SerializeAsString();
}

std::optional<MemberStatus> decode_status(std::string_view bytes) {
    StatusProto in;
    if (bytes.size() > kStatusBytesMax || !in.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
        return std::nullopt;
    return in_bounds(in) ? std::optional(from_proto(in)) : std::nullopt;
}

}  // namespace outrider::leadership
