#include "base/uv/peer_silence.h"

#include <gtest/gtest.h>

namespace outrider::uv::peer_silence_test {
namespace {
using namespace std::chrono_literals;

TEST(PeerSilence, APeerHasVanishedAfterTwentySecondsOfIgnoredPackets) {
    PeerSilence silence;
    for (auto silent = 0s; silent <= 20s; silent += PeerSilence::kInterval)
        EXPECT_EQ(silence.record({.segments_received = 7, .unacknowledged_tries = 3}), silent == 20s);
}

TEST(PeerSilence, AClosedWindowMayBeSilentAndLoseAProbe) {
    PeerSilence silence;
    for (int i = 0; i < 100; ++i)
        EXPECT_FALSE(silence.record({.segments_received = 7, .unacknowledged_tries = 2}));
}

// A server with a full accept queue acknowledges no data, but repeats its SYN-ACK.
TEST(PeerSilence, AnySegmentIsASignOfLife) {
    PeerSilence silence;
    for (unsigned i = 0; i < 100; ++i)
        EXPECT_FALSE(silence.record({.segments_received = 1 + i / 5, .unacknowledged_tries = i}));
}

}  // namespace
}  // namespace outrider::uv::peer_silence_test
