// Checks that arbitrary bytes from a store are either decoded or rejected, and that any response survives
// encoding and decoding.
//
// The input is a stored response: two bytes of headers, then the body.
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>

#include "base/check.h"
#include "filters/idempotency/stores/response_codec.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    using namespace outrider::idempotency;
    if (size < 2) return 0;
    const std::string input(reinterpret_cast<const char*>(data), size);
    const auto response = std::make_shared<const StoredResponse>(
        StoredResponse{.headers = input.substr(0, 2), .body = input.substr(2)});
    const ResponseCodec codec{.compress = true, .secrets = {"secret"}};

    const auto decoded = codec.decode({}, 200, response);
    require(!decoded || *decoded != nullptr, "a decoded response is not null");
    const auto again = codec.decode({}, 200, codec.encode({}, 200, response));
    require(again && **again == *response, "a response survives its encoding");
    return 0;
}
