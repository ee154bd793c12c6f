#include "cli/demo/demo.h"

#include <array>
#include <cstdio>

#include "cli/demo/scenes.h"

namespace outrider::cli {
namespace tour {
namespace {

struct Scene {
    const char* name;
    const char* story;
    const char* files;
    void (*show)(Stage&);
};

constexpr std::array kScenes{
    Scene{.name = "keys",
          .story = "A payment is sent three times with one Idempotency-Key.",
          .files = "examples/idempotent.toml",
          .show = show_keys},
    Scene{.name = "restart",
          .story = "The service is killed while requests keep arriving.",
          .files = "examples/restart.toml",
          .show = show_restart},
    Scene{.name = "health",
          .story = "One of three replicas hangs, and later recovers.",
          .files = "examples/health.toml",
          .show = show_health},
    Scene{.name = "batch",
          .story = "Many clients send small payments and reads at the same time.",
          .files = "examples/batch.toml",
          .show = show_batch},
    Scene{.name = "leader",
          .story = "Three replicas share a journal. Only the leader may write, and the leader dies.",
          .files = "examples/leader.toml",
          .show = show_leader},
    Scene{.name = "fleet",
          .story =
              "A three-node control plane rolls out a good config version and a bad one, and is then killed.",
          .files = "examples/fleet.toml, examples/control/node.toml",
          .show = show_fleet},
};

// Returns false if the scenario failed, and then prints the reason.
bool play(const Scene& scene) {
    print_line(fmt::format("\n{}: {}", scene.name, scene.story));
    try {
        Stage stage;
        scene.show(stage);
    } catch (const SceneFailure& failure) {
        fmt::print(stderr, "outrider demo: scenario {} failed: {}\n", scene.name, failure.reason);
        return false;
    }
    say("Example config: {}", scene.files);
    return true;
}

bool is_chosen(const Scene& scene, const DemoOptions& options) {
    return options.scene.empty() || options.scene == scene.name;
}

}  // namespace
}  // namespace tour

std::vector<std::string> demo_scene_names() {
    std::vector<std::string> names;
    for (const tour::Scene& scene : tour::kScenes)
        names.emplace_back(scene.name);
    return names;
}

int demo(const DemoOptions& options) {
    tour::catch_signals();
    bool has_failed = false;
    try {
        tour::print_line(
            "These are real processes on loopback. The service is the ledger, a small sample bank.");
        for (const tour::Scene& scene : tour::kScenes) {
            if (options.skip_scenes || !tour::is_chosen(scene, options)) continue;
            const bool shown = tour::play(scene);
            if (!shown) has_failed = true;
        }
        if (!options.exit_after_scenes && tour::is_chosen(tour::kScenes.back(), options)) {
            tour::Stage stage;
            tour::run_standing_fleet(stage, options);
        }
    } catch (const tour::SceneFailure& failure) {
        fmt::print(stderr, "outrider demo: the fleet did not start: {}\n", failure.reason);
        has_failed = true;
    } catch (const tour::Interrupted&) {
        if (options.exit_after_scenes) has_failed = true;
    }
    std::puts("\nAll processes have stopped.");
    return has_failed ? 1 : 0;
}

}  // namespace outrider::cli
