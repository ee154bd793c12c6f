// Reads the input as datagrams from attackers, and as the content of datagrams from holders of the secret.
//
// Properties: a datagram is accepted once, and replies are few and fit in a datagram. After any input, a
// newly started member can be reached.
//
// The input is a list of datagrams. Each has a byte for sender and receiver, a length byte, and that many
// bytes. With sender 0 the bytes are the raw datagram. Otherwise they are the content after the receiver's
// id, and are sealed correctly.
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/check.h"
#include "control/mesh/sessions.h"

namespace {
using namespace outrider;
using namespace outrider::mesh;

constexpr std::string_view kSecret = "a secret of thirty-two characters";

// A datagram's first byte holds the numbers of its sender and its receiver.
constexpr unsigned kSenderMask = 0x07;
constexpr unsigned kReceiverShift = 3;
constexpr unsigned kReceiverMask = 0x03;

constexpr unsigned kSenderWithoutSecret = 0;
constexpr unsigned kProcessUnderTest = 1;
constexpr unsigned kNewProcess = 100;

// Returns the id of a process. As a receiver, number 0 addresses any process.
std::string id(unsigned number) {
    return std::string(kIdSize, static_cast<char>(number));
}

Sessions::Received receive(Sessions& to, const std::string& datagram) {
    const auto received = to.receive(datagram);
    require(received.replies.size() <= 1 + Sessions::kWaitingMax, "replies are few");
    for (const std::string& reply : received.replies)
        require(open(kSecret, reply).has_value(), "a reply is a datagram");
    const auto again = to.receive(datagram);
    require(!again.payload && !again.addresses && !again.acked && !again.notice, "a datagram is taken once");
    return received;
}
}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    std::string_view input(reinterpret_cast<const char*>(data), size);
    Sessions us("a", {std::string(kSecret)}, id(kProcessUnderTest));
    us.add("b");
    us.add("c");
    us.announce("a notice");
    std::uint64_t counter = 0;
    while (input.size() >= 2) {
        const unsigned sender = static_cast<unsigned char>(input[0]) & kSenderMask;
        const unsigned receiver = static_cast<unsigned char>(input[0]) >> kReceiverShift & kReceiverMask;
        const std::string content(input.substr(2, static_cast<unsigned char>(input[1])));
        input.remove_prefix(2 + content.size());
        (void)us.send("b", "waits, or leaves");
        receive(us, sender == kSenderWithoutSecret
                        ? content
                        : seal(kSecret, id(sender), ++counter, id(receiver) + content));
    }

    Sessions started("b", {std::string(kSecret)}, id(kNewProcess));
    started.add("a");
    const auto ack = receive(us, started.pings().front());
    const auto response = receive(started, ack.replies.at(0));
    receive(us, response.replies.at(0));
    require(receive(started, us.send("b", "found")).payload == "found",
            "a member that has just started is reached");
    return 0;
}
