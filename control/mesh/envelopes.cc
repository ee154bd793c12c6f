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
    if (!opened) return {.dropped = "not_decrypted"};
    if (opened->sender == id_) return {.dropped = "reflected"};
    const std::string& content = opened->content;
    if (content.size() <= kIdSize) return {.dropped = "malformed"};
    const bool named = content.starts_with(id_);
    if (!named && !content.starts_with(kAnyReceiver)) return {.dropped = "other_receiver"};
    if (!window_of(opened->sender).take(opened->counter)) return {.dropped = "repeated"};
    return {{},
            opened->sender,
            opened->counter,
            named,
            static_cast<Kind>(content[kIdSize]),
            content.substr(kIdSize + 1)};
}

Window& Envelopes::window_of(const std::string& sender) {
    if (recent_.size() > kSendersKept) earlier_ = std::exchange(recent_, {});
    recent_.insert(earlier_.extract(sender));
    return recent_[sender];
}

std::string Conversation::frame(Kind kind, std::string_view body) {
    const std::string datagram = envelopes_.wrap(other_, kind, body);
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
    unread_ += bytes;
    std::string_view rest = unread_;
    while (rest.size() >= 2) {
        const std::size_t size = read_number(rest.substr(0, 2));
        if (size > kDatagramMax) return "oversize";
        if (rest.size() < 2 + size) break;
        if (const std::string_view why = take(envelopes_.unwrap(rest.substr(2, size))); !why.empty())
            return why;
        rest.remove_prefix(2 + size);
    }
    unread_.erase(0, unread_.size() - rest.size());
    return {};
}

std::string_view Conversation::take(const Envelopes::Packet& packet) {
    if (!packet.dropped.empty()) return packet.dropped;
    // Only the caller's Hello cannot name its receiver.
    if (packet.counter != ++taken_ || whole_ || packet.named != hello_sent_) return "malformed";
    if (!process_) {
        if (packet.kind != Kind::kHello || packet.body.size() != kIdSize) return "malformed";
        other_ = packet.sender;
        process_ = packet.body;
        return {};
    }
    if (!packet.named || packet.sender != other_ ||
        (packet.kind != Kind::kChunk && packet.kind != Kind::kLastChunk))
        return "malformed";
    if (message_.size() + packet.body.size() > kMessageMax) return "oversize";
    message_ += packet.body;
    whole_ = packet.kind == Kind::kLastChunk;
    return {};
}

}  // namespace outrider::mesh
