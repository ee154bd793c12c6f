// Reads the input as manifests. The result is either the text with sidecars, or an error with a position and
// a reason. A second injection must change nothing, whether it uses the same options or none.
#include <cstddef>
#include <cstdint>
#include <string>

#include "base/check.h"
#include "cli/inject/inject.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    const std::string text(reinterpret_cast<const char*>(data), size);
    const cli::InjectOptions choices[] = {{.no_keys = true},
                                          {.leader = true, .control = "core", .no_keys = true},
                                          {.config = "own"},
                                          {.keys_secret = "keys", .leader = true, .is_new = true},
                                          {.image = "a:1", .exec = true, .no_keys = true}};
    const cli::InjectOptions& options = choices[size % std::size(choices)];
    const auto once = cli::inject(text, options);
    if (!once) {
        require(once.error().message.find(": ") != std::string::npos, "an error has a place and a reason");
        return 0;
    }
    for (const cli::InjectOptions& again : {options, cli::InjectOptions{}}) {
        const auto twice = cli::inject(once->text, again);
        require(twice.ok() && twice->text == once->text, "the second time changes nothing");
    }
    return 0;
}
