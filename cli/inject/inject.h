// Adds the sidecar to the workloads in a file of Kubernetes manifests.
//
// The text is parsed only to find the insertion points. Nothing else changes: comments, order, quotes and
// line ends stay. A workload that has a container named "outrider" is skipped, so injection is idempotent.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"

namespace outrider::cli {

struct Injected {
    std::string text;
    // Says what was skipped and why, such as "Service/ledger is no workload".
    std::vector<std::string> notes;
};

// Returns whether the text is a valid image name for a manifest; the image need not exist.
bool is_image(std::string_view text);

// `image` replaces the sidecar's own, unless it is empty. An error is "LINE:COLUMN: reason".
Result<Injected> inject(std::string_view text, std::string_view image = {});

}  // namespace outrider::cli
