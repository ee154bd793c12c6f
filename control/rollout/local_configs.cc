#include "control/rollout/local_configs.h"

#include <set>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "control/rollout/command.h"

namespace outrider::rollout {
namespace {

// Returns a comma-separated list of the safety checks that `words` names. Unknown words are dropped, because
// a report can contain arbitrary strings.
std::string known_safety_checks(const Lines& words) {
    Lines out;
    for (const char* const safety_check : {"callers", "keys", "ranges"}) {
        if (listed(words, safety_check)) out.emplace_back(safety_check);
    }
    return fmt::format("{}", fmt::join(out, ", "));
}

}  // namespace

std::string describe(const LocalConfigDifference& file) {
    const std::string weaker = known_safety_checks(file.weaker),
                      stricter = known_safety_checks(file.stricter);
    if (stricter.empty()) return weaker.empty() ? "" : "weaker in " + weaker;
    return (weaker.empty() ? "" : "weaker in " + weaker + " and ") + "stricter in " + stricter;
}

Lines local_configs_of(const View& view) {
    // An undo can commit while no sidecar is registered. Keep the previous list in that case.
    if (view.sidecars.empty()) return view.current->local_configs;
    std::set<std::string> files;
    for (const auto& [name, sidecar] : view.sidecars) {
        files.insert(sidecar.report->digests.loaded);
        files.insert(sidecar.report->digests.deployed);
    }
    files.erase("");
    return files.size() > kLocalConfigsMax ? Lines() : Lines(files.begin(), files.end());
}

bool is_overridden(const FileDigests& digests, std::uint64_t serves, const Current& current) {
    if (serves != current.id.number || current.local_configs.empty()) return false;
    if (digests.version.empty() || digests.deployed.empty()) return false;
    return digests.deployed != digests.version && !listed(current.local_configs, digests.deployed);
}

Lines local_config_warnings(const View& view) {
    Lines overridden;
    std::map<std::string, Lines> names;
    for (const auto& [name, sidecar] : view.sidecars) {
        if (!sidecar.registration || sidecar.report->serves != view.current->id.number) continue;
        if (const std::string how = describe(sidecar.report->local_config); !how.empty())
            names[how].push_back(name);
        if (is_overridden(sidecar.report->digests, sidecar.report->serves, view.current.value))
            overridden.push_back(name);
    }

    Lines out;
    for (const auto& [how, sidecars] : names) {
        out.push_back(
            fmt::format("{}: the local config file is {} than version {}; update the file or the version so "
                        "that they match",
                        some_names(sidecars), how, view.current->id.number));
    }
    if (!overridden.empty()) {
        out.push_back(
            fmt::format("{}: version {} overrides the route and cluster changes in the local config file. {}",
                        some_names(overridden), view.current->id.number, kOverriddenAdvice));
    }
    return out;
}

}  // namespace outrider::rollout
