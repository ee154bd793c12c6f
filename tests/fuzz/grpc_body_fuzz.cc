// Reads the input as the body of a gRPC call or of a gRPC-Web response. A message must never be mistaken for
// trailers.
#include <cstddef>
#include <cstdint>
#include <string>

#include "base/check.h"
#include "base/http/grpc.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    const std::string_view input(reinterpret_cast<const char*>(data), size);
    grpc::web_code_of("application/grpc-web-text", input);
    if (grpc::web_code_of("application/grpc-web", input))
        require(grpc::ends_between_messages(input), "only a whole body has a status");

    std::string body;
    grpc::append_message(body, input);
    require(grpc::ends_between_messages(body), "a whole message ends its body");
    require(!grpc::web_code_of("application/grpc-web", body), "a message has no status");
    return 0;
}
