// Takes any bytes as manifests. The result is the same text with sidecars added, or a position and a reason.
// A second injection changes nothing.
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "base/check.h"
#include "cli/inject/inject.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    const std::string_view text(reinterpret_cast<const char*>(data), size);
    const auto once = cli::inject(text);
    if (!once) {
        require(once.error().find(": ") != std::string::npos, "an error has a place and a reason");
        return 0;
    }
    require(once->text.size() >= size, "nothing is taken away");
    const auto twice = cli::inject(once->text);
    require(twice.ok() && twice->text == once->text, "the second time changes nothing");
    return 0;
}
