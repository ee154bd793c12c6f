// Adds the sidecar to the workloads in a file of Kubernetes manifests. docs/recipes/inject.md says what
// changes.
//
// Invariants:
//   * The result depends on the text and the options alone. A second injection changes nothing.
//   * A workload keeps the options of its earlier injection, unless new ones replace them.
//   * Comments, order, quotes and line ends stay.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/result.h"

namespace outrider::cli {

// An empty option was not given.
struct InjectOptions {
    std::string image{};
    std::string config{};       // a ConfigMap's name
    std::string keys_secret{};  // NAME or NAME/KEY
    bool leader = false;
    bool exec = false;
    std::string lease{};  // a duration
    bool is_new = false;  // no pod runs yet
    std::string service{};
    std::string control{};  // the quorum's namespace
};

struct Injected {
    std::string text;
    // Each is a message for the user. A warning begins with "warning: ".
    std::vector<std::string> notes;
};

// These check the options. The image and the objects need not exist.
bool is_image(std::string_view text);
bool is_object_name(std::string_view text);
bool is_namespace_name(std::string_view text);
bool is_secret_reference(std::string_view text);

// An error is "LINE:COLUMN: reason".
Result<Injected> inject(const std::string& text, const InjectOptions& options = {});

struct ManifestFile {
    std::string name;
    std::string text;
};
// Joins one or more files into one text. An error is "NAME:LINE:COLUMN: reason".
Result<Injected> inject_files(const std::vector<ManifestFile>& files, const InjectOptions& options);

}  // namespace outrider::cli
