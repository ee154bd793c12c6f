#include "cli/check/check.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdio>
#include <memory>
#include <thread>

#include <CLI/CLI.hpp>
#include <fmt/format.h>

#include "base/contains.h"
#include "base/printable.h"
#include "base/uv/loop.h"
#include "cli/check/findings.h"
#include "cli/check/kubectl.h"
#include "cli/common/admin_client.h"
#include "cli/inject/workload.h"

namespace outrider::cli {
namespace {
namespace check_command {

using Level = CheckResult::Level;

// How long findings that may be temporary are rechecked. This covers an election after a crash, which takes
// the whole duration of a Lease: 15 s by default.
constexpr Duration kAskAgainFor = std::chrono::seconds(20);
constexpr Duration kAskAgainAfter = std::chrono::seconds(2);
constexpr std::size_t kPodsAtOnce = 8;

struct Arguments {
    std::string workload;
    std::string kubernetes_namespace;
    bool json = false;
};

Result<Json> kubectl(const Arguments& arguments, std::vector<std::string> words) {
    if (!arguments.kubernetes_namespace.empty())
        words.insert(words.begin(), {"-n", arguments.kubernetes_namespace});
    return run_kubectl(std::move(words));
}

Result<std::vector<AskedPod>> live_pods(const Arguments& arguments, const Json& workload) {
    std::string selector;
    const Json& labels = at(workload, "spec", "selector", "matchLabels");
    for (auto label = labels.begin(); labels.is_object() && label != labels.end(); ++label)
        selector += (selector.empty() ? "" : ",") + label.key() + "=" + text_of(*label);
    const Result<Json> list = kubectl(arguments, {"get", "pods", "-l", selector, "-o", "json"});
    if (!list) return list.error();

    std::vector<AskedPod> pods;
    for (const Json& pod : items_of(at(*list, "items"))) {
        if (is_live_pod_of(workload, pod)) pods.push_back({.object = pod});
    }
    return pods;
}

void ask_sidecars(const Arguments& arguments, std::vector<AskedPod>& pods) {
    std::atomic<std::size_t> next = 0;
    const auto ask = [&] {
        for (std::size_t i = next.fetch_add(1); i < pods.size(); i = next.fetch_add(1)) {
            if (!has_sidecar(pods[i].object)) continue;
            const Result<Json> overview = kubectl(arguments, {"exec", name_of(pods[i].object), "-c",
                                                              "outrider", "--", "outrider", "top", "--json"});
            if (overview && overview->contains("alerts")) {
                pods[i].overview = *overview;
            } else {
                pods[i].failure =
                    overview ? "unexpected output from `outrider top --json`" : overview.error().message;
            }
        }
    };
    std::array<std::thread, kPodsAtOnce> threads;
    for (std::thread& thread : threads)
        thread = std::thread(ask);
    for (std::thread& thread : threads)
        thread.join();
}

Result<WorkloadSurvey> take_survey(const Arguments& arguments) {
    const Result<Json> workload = kubectl(arguments, {"get", arguments.workload, "-o", "json"});
    if (!workload) return workload.error();
    if (at(*workload, "kind") != "Deployment" && at(*workload, "kind") != "StatefulSet")
        return Error{"expected a Deployment or a StatefulSet, such as deployment/shop"};
    Result<std::vector<AskedPod>> pods = live_pods(arguments, *workload);
    if (!pods) return pods.error();
    ask_sidecars(arguments, *pods);

    // Drop the pods that began terminating while they were being queried.
    const Result<std::vector<AskedPod>> later = live_pods(arguments, *workload);
    if (!later) return later.error();
    std::erase_if(*pods, [&](const AskedPod& pod) {
        return std::ranges::none_of(*later, [&](const AskedPod& other) {
            return at(other.object, "metadata", "uid") == at(pod.object, "metadata", "uid");
        });
    });

    const Result<Json> services = kubectl(arguments, {"get", "services", "-o", "json"});
    if (!services) return services.error();
    return WorkloadSurvey{.workload = *workload,
                          .pods = std::move(*pods),
                          .services = at(*services, "items"),
                          .now = uv::read_wall_clock()};
}

void print_line(std::string_view label, const std::string& text) {
    if (!text.empty()) std::puts(fmt::format("{:9}{}", label, printable_text(text)).c_str());
}

void print_text(const WorkloadSurvey& survey, const std::vector<CheckResult>& results) {
    for (const AskedPod& pod : survey.pods) {
        std::string line = name_of(pod.object) + ": " + pod_state(survey, pod);
        const Json& alerts = items_of(at(pod.overview, "alerts"));
        for (const Json& alert : alerts)
            line += "; " + text_of(at(alert, "what"));
        print_line("pod", line);
        for (const Json& alert : alerts)
            print_line("", text_of(json::element(at(alert, "details"), 0)));
    }

    std::puts("");
    for (const CheckResult& result : results) {
        constexpr std::array kLabels{"ok", "note", "FINDING"};
        print_line(kLabels[static_cast<std::size_t>(result.level)], result.what);
        print_line("", result.action);
    }
}

void print_json(const WorkloadSurvey& survey, const std::vector<CheckResult>& results, bool ok) {
    constexpr std::array kLists{"passed", "notes", "findings"};
    Json out = {{"workload", title_of(survey.workload)}, {"ok", ok}, {"pods", Json::array()}};
    for (const AskedPod& pod : survey.pods) {
        out["pods"].push_back({{"name", name_of(pod.object)},
                               {"state", pod_state(survey, pod)},
                               {"alerts", items_of(at(pod.overview, "alerts"))}});
    }
    for (const char* list : kLists)
        out[list] = Json::array();
    for (const CheckResult& result : results) {
        out[kLists[static_cast<std::size_t>(result.level)]].push_back(
            {{"check", result.check}, {"what", result.what}, {"action", result.action}});
    }
    std::puts(out.dump(2, ' ', /*ensure_ascii=*/true, Json::error_handler_t::replace).c_str());
}

int run(const Arguments& arguments) {
    const Instant deadline = uv::read_clock() + kAskAgainFor;
    for (bool first = true;; first = false) {
        const Result<WorkloadSurvey> survey = take_survey(arguments);
        if (!survey) return failed(survey.error().message);
        const std::vector<CheckResult> results = check_workload(*survey);
        const auto brief = std::ranges::find_if(results, &CheckResult::may_be_brief);
        if (brief != results.end() && (first || uv::read_clock() < deadline)) {
            if (first)
                std::fputs("outrider: a finding may be temporary; rechecking for up to 20 s\n", stderr);
            delay_for(kAskAgainAfter);
            continue;
        }

        const bool ok = !contains(results, Level::kFinding, &CheckResult::level);
        if (arguments.json) {
            print_json(*survey, results, ok);
        } else {
            print_text(*survey, results);
        }
        return ok ? 0 : 1;
    }
}

}  // namespace check_command
}  // namespace

void add_check(CLI::App& app, int& code) {
    const auto arguments = std::make_shared<check_command::Arguments>();
    CLI::App* const command =
        app.add_subcommand("check", "Check all sidecars of a workload using kubectl; exit 1 on a finding");
    command->add_option("workload", arguments->workload, "deployment/NAME or statefulset/NAME")
        ->required()
        ->check([](const std::string& text) {
            return contains(text, '/') && !text.starts_with('-')
                       ? ""
                       : "expected KIND/NAME, such as deployment/shop";
        });
    command->add_option("-n,--namespace", arguments->kubernetes_namespace,
                        "The workload's namespace (default: kubectl's current namespace)");
    command->add_flag("--json", arguments->json, "Print JSON");
    command->callback([arguments, &code] { code = check_command::run(*arguments); });
}

}  // namespace outrider::cli
