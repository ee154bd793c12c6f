// `outrider demo` is a tour of the features, with real processes on loopback.
//
// After the scene `fleet`, which is the last one, a small fleet stays up until Ctrl-C.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace outrider::cli {

struct DemoOptions {
    std::string scene;  // empty: all
    bool exit_after_scenes = false;
    bool skip_scenes = false;
    // The fleet that stays up uses these ports, or free ones in place of taken ones.
    std::uint16_t port = 8080;
    std::uint16_t admin_port = 9901;
    std::uint16_t fleet_port = 9902;
};

std::vector<std::string> demo_scene_names();

// Returns 1 if a scene missed its point, or if a signal ended a tour with `exit_after_scenes`.
int demo(const DemoOptions& options);

}  // namespace outrider::cli
