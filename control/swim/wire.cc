#include "control/swim/wire.h"

#include <algorithm>

#include "control/proto/item_count.h"
#include "control/proto/swim.pb.h"

namespace outrider::swim {
namespace {

namespace pb = control::swim;

constexpr std::size_t kNameBytesMax = 253;
constexpr std::size_t kAddressBytesMax = 64;
constexpr std::size_t kCommitBytesMax = 512;

// The largest valid message has about half as many items. The rest is for fields that a later release adds.
constexpr std::size_t kMessageItemsMax = 8 * (kLivingMax + kGoneMax);

// Upper bounds on protobuf's overhead for tags, lengths and numbers, excluding the bytes of the strings.
constexpr std::size_t kMemberOverheadBytes = 60;
constexpr std::size_t kMarkOverheadBytes = 28;
constexpr std::size_t kMarkVersionBytes = 18;

bool is_printable(const std::string& text, std::size_t size_max) {
    return text.size() <= size_max &&
           std::all_of(text.begin(), text.end(), [](char c) { return c > ' ' && c <= '~'; });
}

std::uint32_t millis_until(Instant then, Instant now) {
    return static_cast<std::uint32_t>(std::clamp<std::int64_t>(millis_of(then - now), 0, UINT32_MAX));
}

void write_member(const Member& member, pb::Member& out) {
    out.set_id(to_bytes(member.id));
    out.set_incarnation(member.incarnation);
    out.set_state(static_cast<std::uint32_t>(member.state));
    out.set_joined(member.joined);
    out.set_name(member.name);
    out.set_service(member.service);
    out.set_address(member.address);
    out.set_endpoint(member.endpoint);
    out.set_ready(member.ready);
}

bool read_member(const pb::Member& in, Member& out) {
    if (in.id().size() != sizeof(Id) || in.state() > static_cast<std::uint32_t>(State::kLeft)) return false;
    out = {.id = id_of(in.id()),
           .incarnation = in.incarnation(),
           .state = static_cast<State>(in.state()),
           .joined = in.joined(),
           .name = in.name(),
           .service = in.service(),
           .address = in.address(),
           .endpoint = in.endpoint(),
           .ready = in.ready()};
    return out.id != Id{} && is_printable(out.name, kNameBytesMax) &&
           is_printable(out.service, kNameBytesMax) && is_printable(out.address, kAddressBytesMax) &&
           is_printable(out.endpoint, kAddressBytesMax);
}

void write_mark(const EndpointMark& mark, Instant now, pb::EndpointMark& out) {
    out.set_endpoint(mark.endpoint);
    out.set_by(mark.by);
    out.set_avoid(mark.avoid);
    for (const EndpointMark::Version& version : mark.versions) {
        out.add_authors(version.author);
        out.add_counts(version.count);
    }
    out.set_lasts(millis_until(mark.until, now));
    out.set_kept(millis_until(mark.kept_until, now));
}

bool read_mark(const pb::EndpointMark& in, Instant now, EndpointMark& out) {
    if (in.authors().empty() || in.authors_size() > static_cast<int>(kAuthorsMax) ||
        in.authors_size() != in.counts_size())
        return false;

    out = {.endpoint = in.endpoint(),
           .by = in.by(),
           .avoid = in.avoid(),
           .until = now + std::chrono::milliseconds(in.lasts()),
           .kept_until = now + std::chrono::milliseconds(in.kept())};
    for (int i = 0; i < in.authors_size(); ++i)
        out.versions.push_back({in.authors(i), in.counts(i)});
    return is_printable(out.endpoint, kAddressBytesMax) && is_printable(out.by, kNameBytesMax);
}

}  // namespace

std::string encode(const Message& message, Instant now) {
    pb::Message out;
    out.set_kind(static_cast<std::uint32_t>(message.kind));
    out.set_clock(message.clock);
    out.set_number(message.number);
    out.set_digest(message.digest);
    out.set_finding(static_cast<std::uint32_t>(message.finding));
    out.set_serves(message.version.serves);
    out.set_registered(message.version.registered);
    out.set_commit(message.version.commit);
    for (const Member& member : message.members)
        write_member(member, *out.add_members());
    for (const EndpointMark& mark : message.marks)
        write_mark(mark, now, *out.add_marks());
    for (const auto& [subject, healthy] : message.health_results) {
        if (healthy) {
            out.add_healthy(subject);
        } else {
            out.add_unhealthy(subject);
        }
    }
    return out.SerializeAsString();
}

std::optional<Message> decode(std::string_view bytes, Instant now) {
    pb::Message in;
    if (control::ItemCounter::exceeds(kMessageItemsMax, bytes, in) ||
        !in.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) ||
        in.kind() > static_cast<std::uint32_t>(Message::Kind::kVersion) ||
        !is_printable(in.commit(), kCommitBytesMax) ||
        in.finding() > static_cast<std::uint32_t>(ProbeResult::kAcked) ||
        in.members_size() > static_cast<int>(kLivingMax + kGoneMax) ||
        in.marks_size() > static_cast<int>(kMarksMax))
        return std::nullopt;

    Message out{.kind = static_cast<Message::Kind>(in.kind()),
                .clock = in.clock(),
                .number = in.number(),
                .digest = in.digest(),
                .finding = static_cast<ProbeResult>(in.finding())};
    out.version = {in.serves(), in.registered(), in.commit()};
    for (const pb::Member& member : in.members()) {
        if (!read_member(member, out.members.emplace_back())) return std::nullopt;
    }
    for (const pb::EndpointMark& mark : in.marks()) {
        if (!read_mark(mark, now, out.marks.emplace_back())) return std::nullopt;
    }
    for (const std::uint64_t subject : in.healthy())
        out.health_results[subject] = true;
    for (const std::uint64_t subject : in.unhealthy())
        out.health_results[subject] = false;
    return out;
}

std::size_t bytes_max(const Member& member) {
    return kMemberOverheadBytes + member.name.size() + member.service.size() + member.address.size() +
           member.endpoint.size();
}

std::size_t bytes_max(const EndpointMark& mark) {
    return kMarkOverheadBytes + mark.endpoint.size() + mark.by.size() +
           kMarkVersionBytes * mark.versions.size();
}

std::string to_bytes(Id id) {
    std::string out;
    for (const std::uint64_t half : {id.high, id.low}) {
        for (int shift = 56; shift >= 0; shift -= 8)
            out += static_cast<char>(half >> shift);
    }
    return out;
}

Id id_of(std::string_view sixteen_bytes) {
    Id id;
    for (const char byte : sixteen_bytes)
        id = {id.high << 8 | id.low >> 56, id.low << 8 | static_cast<unsigned char>(byte)};
    return id;
}

}  // namespace outrider::swim
