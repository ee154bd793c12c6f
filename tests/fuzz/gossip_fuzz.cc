// Reads the input as an attacker's bytes at the gossip port, and as messages from a member that has the key.
//
// Properties:
//   * A sender without a key is never accepted.
//   * A decoded message survives encoding and decoding.
//   * A member always considers itself alive, and all that it sends fits in a datagram and can be decoded.
//
// The input is a list of messages. Each has a byte for the sender and the elapsed time, a length byte, and
// that many bytes.
#include <cstddef>
#include <cstdint>

#include "base/check.h"
#include "control/mesh/envelopes.h"
#include "control/swim/swim.h"
#include "control/swim/wire.h"

namespace {
// These are the parts of a message's first byte. The lowest bits serve several purposes.
constexpr unsigned kVersionMask = 0x01;
constexpr unsigned kSenderMask = 0x03;
constexpr unsigned kKindMask = 0x07;
constexpr unsigned kMarkEndpointBit = 0x08;
constexpr unsigned kElapsedShift = 4;
}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    std::string_view input(reinterpret_cast<const char*>(data), size);
    const std::vector<std::string> keys{"a secret of thirty-two characters"};
    const std::string own(mesh::kIdSize, 'a');
    require(!mesh::Envelopes(keys, own).unwrap(input).dropped.empty(), "a stranger's datagram is dropped");
    mesh::Conversation stranger(keys, own), callee(keys, own);
    (void)stranger.read(input);
    require(!stranger.process(), "a Hello without a key is not accepted");

    mesh::Envelopes caller(keys, std::string(mesh::kIdSize, 'b'));
    bool connected = true;
    Instant now{};
    swim::Swim member({.id = swim::id_of(own), .name = "a", .address = "a:1"}, 1, now);
    while (input.size() >= 2) {
        const unsigned choices = static_cast<unsigned char>(input[0]);
        const std::string_view bytes = input.substr(2, static_cast<unsigned char>(input[1]));
        input.remove_prefix(2 + bytes.size());
        if (connected) {
            const std::string frame =
                caller.wrap(callee.process() ? std::string_view(own) : mesh::kAnyReceiver,
                            static_cast<mesh::Kind>(choices & kKindMask), bytes);
            connected =
                callee
                    .read(std::string{static_cast<char>(frame.size() >> 8), static_cast<char>(frame.size())} +
                          frame)
                    .empty();
            (void)callee.encode_hello(own);
        }
        if (const auto message = swim::decode(bytes, now)) {
            require(swim::decode(swim::encode(*message, now), now) == message, "a message reads back");
            member.on_message(
                {swim::id_of(std::string(mesh::kIdSize, static_cast<char>('b' + (choices & kSenderMask)))),
                 "b:1"},
                *message, now);
        }
        if ((choices & kMarkEndpointBit) != 0) member.mark("e:1", std::chrono::seconds(1), now);
        member.announce({.serves = choices & kVersionMask, .registered = true, .commit = "commit"},
                        /*spreads=*/true);
        member.publish_health(choices, /*healthy=*/true);
        now += std::chrono::milliseconds(100) * (choices >> kElapsedShift);
        member.on_time(now);
        require(member.living().find(member.self().id) != nullptr, "a member lives in its own eyes");
        for (const auto& datagram : member.take_effects().send) {
            const std::string sent = swim::encode(datagram.message, now);
            require(sent.size() <= swim::kDatagramBytesMax, "a message fits a datagram");
            require(swim::decode(sent, now).has_value(), "others can read a message");
        }
    }
    return 0;
}
