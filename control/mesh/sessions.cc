#include "control/mesh/sessions.h"

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace outrider::mesh {

std::string Sessions::seal_next(std::string_view receiver, Kind kind, std::string_view body) {
    return seal(secret_, id_, ++counter_,
                std::string(receiver) + static_cast<char>(kind) + std::string(body));
}

std::string Sessions::ping() {
    return seal_next(kAnyReceiver, Kind::kPing, {});
}

std::string Sessions::ack(const Opened& datagram) {
    std::string body;
    append_number(body, datagram.counter);
    return seal_next(datagram.sender, Kind::kAck, body + name_);
}

std::string Sessions::send(const std::string& to, std::string_view payload) {
    const auto found = sessions_.find(to);
    require(found != sessions_.end(), "a payload goes to another member");
    Session& session = found->second;
    if (!session.id.empty()) return seal_next(session.id, Kind::kPayload, payload);
    if (session.waiting.size() == kWaitingMax) {
        session.waiting.pop_front();
        ++replaced_;
    }
    session.waiting.emplace_back(payload);
    return ping();
}

Sessions::Received Sessions::receive(std::string_view datagram) {
    const auto opened = open(secret_, datagram);
    if (!opened) return {.dropped = "not_decrypted"};
    if (opened->sender == id_) return {.dropped = "reflected"};
    const auto known = std::find_if(sessions_.begin(), sessions_.end(),
                                    [&](const auto& session) { return session.second.id == opened->sender; });
    if (known != sessions_.end() && !known->second.window.take(opened->counter))
        return {.dropped = "repeated"};

    const std::string_view content = opened->content;
    if (content.size() <= kIdSize) return {.dropped = "malformed"};
    const std::string_view receiver = content.substr(0, kIdSize);
    const auto kind = static_cast<Kind>(content[kIdSize]);
    const std::string_view body = content.substr(kIdSize + 1);
    if (kind == Kind::kPing && receiver == kAnyReceiver) return {.replies = {ack(*opened)}};
    if (receiver != id_) return {.dropped = "other_receiver", .replies = {ack(*opened)}};
    if (kind == Kind::kAck) return on_ack(*opened, body);
    if (kind != Kind::kPayload) return {.dropped = "malformed"};
    if (known == sessions_.end()) return {.dropped = "unknown_sender", .replies = {ping()}};
    return {.from = known->first, .payload = std::string(body)};
}

Sessions::Received Sessions::on_ack(const Opened& datagram, std::string_view body) {
    if (body.size() < 8) return {.dropped = "malformed"};
    const std::uint64_t acked_counter = read_number(body.substr(0, 8));
    if (acked_counter > counter_) return {.dropped = "malformed"};
    const auto found = sessions_.find(body.substr(8));
    if (found == sessions_.end()) return {.dropped = "not_a_member"};
    Session& session = found->second;
    if (acked_counter <= session.acked) {
        // A member with two addresses acknowledges the same Ping twice. The faster address wins.
        return {.dropped = datagram.sender == session.id ? "" : "outdated"};
    }
    session.acked = acked_counter;

    Received out{.from = found->first, .acked = true};
    if (session.id == datagram.sender) return out;
    out.previous_alive = session.previous_id == datagram.sender;
    session.previous_id = std::exchange(session.id, datagram.sender);
    session.window = Window(datagram.counter);
    // The peer must learn this process's id before the payloads arrive.
    out.replies.push_back(ack(datagram));
    for (const std::string& payload : std::exchange(session.waiting, {}))
        out.replies.push_back(seal_next(session.id, Kind::kPayload, payload));
    return out;
}

}  // namespace outrider::mesh
