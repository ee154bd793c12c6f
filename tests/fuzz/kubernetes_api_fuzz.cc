// Reads the input as a response of the Kubernetes API server, and as the body of a watch.
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "base/check.h"
#include "control/kubernetes/responses.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    std::string_view bytes(reinterpret_cast<const char*>(data), size);
    for (const int status : {200, 403}) {
        const kubernetes::Reply reply = kubernetes::decode_reply({}, status, bytes);
        require(reply.failure.empty() == reply.body.is_object(), "a reply has an object or a failure");
        require(reply.failure.find('\n') == std::string::npos, "a failure is one line");
    }
    kubernetes::WatchReader reader({});
    while (const auto item = reader.next(bytes)) {
        const auto* const event = std::get_if<kubernetes::WatchEvent>(&*item);
        if (event == nullptr) return 0;
        require(event->object.is_object(), "an event has an object");
    }
    require(bytes.empty(), "the reader consumes all bytes");
    return 0;
}
