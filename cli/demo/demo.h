// `outrider demo` runs the ledger application behind a sidecar, as real processes on loopback, until Ctrl-C.
// `outrider demo leader` runs three of each, of which one leads, and ends by itself.
#pragma once

#include <cstdint>
#include <string>

namespace outrider::cli {

struct DemoOptions {
    std::uint16_t port = 8080;        // sidecar's; another if taken
    std::uint16_t admin_port = 9901;  // likewise
    std::string lease = "5s";         // scales `demo leader`'s duration
};

int demo(const DemoOptions& options);
int demo_leader(const DemoOptions& options);

}  // namespace outrider::cli
