// Holds deploy/kubernetes/sidecar/sidecar.yaml as of build time; CMakeLists.txt embeds it.
#pragma once

namespace outrider::cli {

extern const char* const kSidecarText;

}  // namespace outrider::cli
