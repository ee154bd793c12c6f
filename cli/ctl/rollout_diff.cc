#include "cli/ctl/rollout_diff.h"

#include <algorithm>
#include <cstdio>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/printable.h"
#include "config/text/source.h"
#include "control/client/transact.h"
#include "proxy/admin/admin_reply.h"

namespace outrider::cli {
namespace {

void print_diff_line(const CtlRun& run, const std::string& step, const std::string& text) {
    const proxy::Json json{{"step", step}, {"text", text}};
    const std::string line =
        run.json() ? printable_json(json.dump(-1, ' ', false, proxy::Json::error_handler_t::replace)) + "\n"
                   : fmt::format("{:<7} {}\n", step, printable_text(text));
    std::fputs(line.c_str(), stdout);
}

void print_diff_lines(const CtlRun& run, const std::string& step, const rollout::Lines& lines,
                      std::size_t max) {
    for (std::size_t i = 0; i < std::min(lines.size(), max); ++i)
        print_diff_line(run, step, lines[i]);
    if (lines.size() > max)
        print_diff_line(run, step, fmt::format("and {} more; `rollout diff` lists all", lines.size() - max));
}

// An empty `current` stands for the sidecars' own files.
void print_comparison(const CtlRun& run, rollout::Plan& plan, std::uint64_t number,
                      const std::string& current, const config::VersionText& version,
                      std::size_t changes_max) {
    const rollout::Lines changes = config::differences(current, version.text);
    if (current.empty()) {
        print_diff_line(
            run, "diff",
            "the quorum has no current text, so these replace each sidecar's own routes and clusters "
            "(`apply --dry-run` compares with those):");
    } else {
        print_diff_line(
            run, "diff",
            fmt::format("{} version {}", changes.empty() ? "no change from" : "changes from", number));
    }
    print_diff_lines(run, "diff", changes, changes_max);
    // Only the sidecars know whether a change with a variable changes a value.
    const bool certain = std::none_of(changes.begin(), changes.end(), [](const std::string& line) {
        return line.find("${") != std::string::npos;
    });
    rollout::Lines lost;
    for (const config::LostGuardrail& one :
         config::lost_guardrails(current, version.text, plan.keys.service)) {
        lost.push_back(fmt::format("{}; this needs --allow {}{}", one.text, one.guardrail,
                                   config::needs_now(one.guardrail) ? " --now" : ""));
        const bool allowed =
            rollout::listed(plan.allow, one.guardrail) && !(plan.trial && config::needs_now(one.guardrail));
        if (certain && !allowed && plan.objection.empty()) plan.objection = lost.back();
    }
    print_diff_lines(run, "warning", lost, changes_max);
    if (!version.left_out.empty()) {
        print_diff_line(
            run, "diff",
            fmt::format("not rolled out, and not stored: [{}]", fmt::join(version.left_out, "], [")));
    }
    std::fflush(stdout);
}

}  // namespace

int read_version(const std::string& path, const std::string& service, config::VersionText& out) {
    const auto complain = [](const std::string& reason, int code) {
        std::fprintf(stderr, "outrider ctl: %s\n", reason.c_str());
        return code;
    };
    const Result<std::string> file = config::read_file(path);
    if (!file) return complain(path + " " + file.error().message, 2);
    if (file->size() > rollout::kTextBytesMax) return complain(path + " is larger than 512 KiB", 1);
    out = config::version_from(path, *file, service);
    for (const config::Diagnostic& mistake : out.mistakes)
        complain(config::to_string(mistake), 1);
    return out.mistakes.empty() ? 0 : 1;
}

void print_diff(CtlRun& run, rollout::Plan& plan, const config::VersionText& version, std::size_t changes_max,
                std::function<void()> done) {
    const rollout::Keys keys = plan.keys;
    const auto read = [&run, keys](const std::string& key, std::function<void(rollout::View)> then) {
        client::transact(run.client(), {{}, {rollout::get(key)}, {}}, {},
                         [&run, keys, then = std::move(then)](const Result<rollout::TxnResult>& reply) {
                             if (reply) {
                                 then(keys.view_of(*reply));
                             } else {
                                 run.fail(reply.error().message);
                             }
                         });
    };
    read(keys.current(), [=, &run, &plan, &version](const rollout::View& first) {
        const std::uint64_t number = first.current->id.number;
        read(keys.version(number), [=, &run, &plan, &version](rollout::View second) {
            print_comparison(run, plan, number, second.versions[number]->text, version, changes_max);
            done();
        });
    });
}

}  // namespace outrider::cli
