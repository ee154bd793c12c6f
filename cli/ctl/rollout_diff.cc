#include "cli/ctl/rollout_diff.h"

#include <algorithm>
#include <cstdio>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/printable.h"
#include "cli/ctl/rollout_status.h"
#include "config/text/source.h"
#include "proxy/reports/admin_reply.h"

namespace outrider::cli {
namespace {

void print_diff_line(const CtlRun& run, const std::string& step, const std::string& text) {
    const proxy::Json json{{"step", step}, {"text", text}};
    const std::string line =
        run.json() ? json_line(json) : fmt::format("{:<7} {}\n", step, printable_text(text));
    std::fputs(line.c_str(), stdout);
}

void print_diff_lines(const CtlRun& run, const std::string& step, const rollout::Lines& lines,
                      std::size_t max) {
    for (std::size_t i = 0; i < std::min(lines.size(), max); ++i)
        print_diff_line(run, step, lines[i]);
    if (lines.size() > max)
        print_diff_line(run, step,
                        fmt::format("and {} more; `rollout diff` lists them all", lines.size() - max));
}

// An empty `current` stands for the sidecars' local config files.
void print_comparison(const CtlRun& run, rollout::Plan& plan, std::uint64_t number,
                      const std::string& current, const config::VersionText& version,
                      std::size_t changes_max) {
    const rollout::Lines changes = config::differences(current, version.text);
    if (current.empty()) {
        print_diff_line(run, "diff",
                        "the control plane has no current config, so these replace the routes and clusters "
                        "in each sidecar's local config file (`apply --dry-run` compares against those):");
    } else {
        print_diff_line(
            run, "diff",
            fmt::format("{} version {}", changes.empty() ? "no change from" : "changes from", number));
    }
    print_diff_lines(run, "diff", changes, changes_max);

    // If a change involves a ${VARIABLE}, only the sidecars know whether the value really changes. In that
    // case, only warn about failed safety checks, and do not block the rollout here.
    const bool certain = std::none_of(changes.begin(), changes.end(), [](const std::string& line) {
        return line.find("${") != std::string::npos;
    });
    rollout::Lines lost;
    for (const config::LostSafetyCheck& one :
         config::lost_safety_checks(current, version.text, plan.keys.service)) {
        lost.push_back(fmt::format("{}; this requires --allow {}{}", one.text, one.safety_check,
                                   config::needs_now(one.safety_check) ? " --now" : ""));
        const bool allowed = rollout::listed(plan.allow, one.safety_check) &&
                             !(plan.canary_phase && config::needs_now(one.safety_check));
        if (certain && !allowed && plan.objection.empty()) plan.objection = lost.back();
    }
    print_diff_lines(run, "warning", lost, changes_max);

    if (!version.left_out.empty()) {
        print_diff_line(run, "diff",
                        fmt::format("not rolled out or stored: [{}]", fmt::join(version.left_out, "], [")));
    }
    std::fflush(stdout);
}

}  // namespace

int read_version(const std::string& path, const std::string& service, config::VersionText& out) {
    const Result<std::string> file = config::read_file(path);
    if (!file) return ctl_failed(path + " " + file.error().message, kCtlUsageError);
    if (file->size() > rollout::kTextBytesMax) return ctl_failed(path + " is larger than 512 KiB");
    out = config::version_from(path, *file, service);
    for (const config::Diagnostic& mistake : out.mistakes)
        ctl_failed(config::to_string(mistake));
    return out.mistakes.empty() ? 0 : 1;
}

void print_diff(CtlRun& run, rollout::Plan& plan, const config::VersionText& version, std::size_t changes_max,
                std::function<void()> done) {
    const auto on_current = [=, &run, &plan, &version](const rollout::View& view) {
        const std::uint64_t number = view.current->id.number;
        const auto on_text = [=, &run, &plan, &version](rollout::View with_text) {
            print_comparison(run, plan, number, with_text.versions[number]->text, version, changes_max);
            done();
        };
        read_view(run, plan.keys, {rollout::get(plan.keys.version(number))}, on_text);
    };
    read_view(run, plan.keys, {rollout::get(plan.keys.current())}, on_current);
}

}  // namespace outrider::cli
