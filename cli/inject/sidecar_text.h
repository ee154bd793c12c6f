// Declares the sidecar's template. The build embeds its text from deploy/kubernetes/sidecar/sidecar.yaml.
#pragma once

namespace outrider::cli {

extern const char* const kSidecarText;

}  // namespace outrider::cli
