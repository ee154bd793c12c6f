// Any bytes as an election message from another sidecar.
//
// The bytes are refused, or they are a message that survives encoding and decoding.
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/check.h"
#include "control/leadership/wire.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    const auto message = leadership::decode({reinterpret_cast<const char*>(data), size});
    if (!message) return 0;
    const std::string once = leadership::encode(*message);
    require(once.size() <= leadership::kMessageBytesMax, "a message within its bounds fits into a datagram");
    const auto again = leadership::decode(once);
    require(again && leadership::encode(*again) == once, "a message comes back as it was");
    return 0;
}
