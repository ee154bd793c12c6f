#include "control/rollout/own_files.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "control/rollout/command.h"

namespace outrider::rollout {
namespace {

// A report may hold any words, so only known ones are repeated.
std::string known_guardrails(const Lines& words) {
    Lines out;
    for (const char* const guardrail : {"callers", "keys", "ranges"}) {
        if (listed(words, guardrail)) out.emplace_back(guardrail);
    }
    return fmt::format("{}", fmt::join(out, ", "));
}

}  // namespace

std::string describe(const OwnFile& file) {
    const std::string weaker = known_guardrails(file.weaker), stricter = known_guardrails(file.stricter);
    if (stricter.empty()) return weaker.empty() ? "" : "weaker in " + weaker;
    return (weaker.empty() ? "" : "weaker in " + weaker + " and ") + "stricter in " + stricter;
}

Lines own_file_warnings(const View& view) {
    std::map<std::string, Lines> names;
    for (const auto& [name, sidecar] : view.sidecars) {
        if (!sidecar.registration || sidecar.report->serves != view.current->id.number) continue;
        if (const std::string how = describe(sidecar.report->own_file); !how.empty())
            names[how].push_back(name);
    }
    Lines out;
    for (const auto& [how, sidecars] : names) {
        out.push_back(
            fmt::format("{}: the own file is {} than version {}; make the file and the version agree",
                        some_names(sidecars), how, view.current->id.number));
    }
    return out;
}

}  // namespace outrider::rollout
