#include "control/mesh/envelopes.h"

#include <utility>

namespace outrider::mesh {

std::string Envelopes::wrap(std::string_view receiver, Kind kind, std::string_view body) {
    return seal(keys_.front(), id_, ++counter_,
                std::string(receiver) + static_cast<char>(kind) + std::string(body));
}

Envelopes::Packet Envelopes::unwrap(std::string_view datagram) {
    if (datagram.size() > kDatagramMax) return {.dropped = "oversize"};

    std::optional<Opened> opened;
    for (auto key = keys_.begin(); key != keys_.end() && !opened; ++key)
        opened = open(*key, datagram);
    if (!opened) return {.dropped = kNotDecrypted};
    if (opened->sender == id_) return {.dropped = "reflected"};

    const std::string& content = opened->content;
    if (content.size() <= kIdSize) return {.dropped = "malformed"};
    const bool named = content.starts_with(id_);
    if (!named && !content.starts_with(kAnyReceiver)) return {.dropped = "other_receiver"};
    if (!window_of(opened->sender).accept(opened->counter)) return {.dropped = "repeated"};

    return {.sender = opened->sender,
            .counter = opened->counter,
            .named = named,
            .kind = static_cast<Kind>(content[kIdSize]),
            .body = content.substr(kIdSize + 1)};
}

Window& Envelopes::window_of(const std::string& sender) {
    if (recent_.size() > kSendersKept) earlier_ = std::exchange(recent_, {});
    // If the sender's replay window is in earlier_, move it to recent_. Otherwise extract() returns an empty
    // handle, which insert() ignores.
    recent_.insert(earlier_.extract(sender));
    return recent_[sender];
}

std::string Conversation::frame(Kind kind, std::string_view body) {
    const std::string datagram = envelopes_.wrap(peer_id_, kind, body);
    return std::string{static_cast<char>(datagram.size() >> 8), static_cast<char>(datagram.size())} +
           datagram;
}

std::string Conversation::encode_hello(std::string_view process) {
    hello_sent_ = true;
    return frame(Kind::kHello, process);
}

std::string Conversation::encode_message(std::string_view message) {
    std::string out;
    for (; message.size() > Envelopes::kBodyMax; message.remove_prefix(Envelopes::kBodyMax))
        out += frame(Kind::kChunk, message.substr(0, Envelopes::kBodyMax));
    return out + frame(Kind::kLastChunk, message);
}

std::string_view Conversation::read(std::string_view bytes) {
    constexpr std::size_t kPrefixSize = 2;

    unread_ += bytes;
    std::string_view rest = unread_;
    while (rest.size() >= kPrefixSize) {
        const std::size_t size = read_number(rest.substr(0, kPrefixSize));
        if (size > kDatagramMax) return "oversize";
        if (rest.size() < kPrefixSize + size) break;

        const std::string_view failure = on_packet(envelopes_.unwrap(rest.substr(kPrefixSize, size)));
        if (!failure.empty()) return failure;
        rest.remove_prefix(kPrefixSize + size);
    }
    unread_.erase(0, unread_.size() - rest.size());
    return {};
}

std::string_view Conversation::on_packet(const Envelopes::Packet& packet) {
    if (!packet.dropped.empty()) return packet.dropped;
    ++packets_received_;
    if (packet.counter != packets_received_ || message_complete_) return "malformed";
    // The peer learns this end's id from this end's Hello. After that Hello was sent, the peer's packets must
    // name the id as their receiver. Before that, they must not name it.
    if (packet.named != hello_sent_) return "malformed";

    if (!process_) {
        if (packet.kind != Kind::kHello || packet.body.size() != kIdSize) return "malformed";
        peer_id_ = packet.sender;
        process_ = packet.body;
        return {};
    }

    if (!packet.named || packet.sender != peer_id_ ||
        (packet.kind != Kind::kChunk && packet.kind != Kind::kLastChunk))
        return "malformed";
    if (message_.size() + packet.body.size() > kMessageMax) return "oversize";
    message_ += packet.body;
    message_complete_ = packet.kind == Kind::kLastChunk;
    return {};
}

}  // namespace outrider::mesh
