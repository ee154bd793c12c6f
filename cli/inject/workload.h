// Gives the steps of an injection their view of the input: one workload, and the objects around it.
//
// A workload is an object with a pod template that inject knows, such as a Deployment or a Job. An object is
// "beside" another one if both may be in the same namespace.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "cli/inject/manifest_index.h"
#include "cli/inject/value.h"

namespace outrider::cli {

// A step throws this when a workload cannot get a sidecar that works. inject() returns the reason as its
// error, behind the workload's position and name.
struct InjectRefusal {
    std::string reason;
};

// Returns the kind and the name for a message, such as "Deployment/shop".
std::string title_of(const Json& object);

bool is_workload(const Json& object);

// Returns the pod's spec of a workload or of a Pod. Any other object gives null.
const Json& pod_spec_of(const Json& object);

// Says whether two objects may be in one namespace. An object without a namespace may be applied to any.
bool share_namespace(const Json& one, const Json& other);

// Says whether each label of the map `selector` is among `labels`. A null selector selects everything.
bool selects(const Json& selector, const Json& labels);

// Says whether `value` meets an item of matchExpressions. The value of an absent label is null.
bool expression_matches(const Json& expression, const Json& value);

// Says whether `labels` meet both the matchLabels and the matchExpressions of `selector`.
bool label_selector_matches(const Json& selector, const Json& labels);

class Workload {
  public:
    // Stands for `all[index]`, and appends its messages to `notes`. Both must outlive the Workload.
    // Throws InjectRefusal unless the object has a pod template with containers.
    Workload(ManifestIndex& all, std::size_t index, std::vector<std::string>& notes);

    const ManifestIndex& input() const { return all_; }
    const Json& object() const { return *all_[index_].given; }
    std::string kind() const { return text_of(at(object(), "kind")); }
    bool is_job() const { return kind().ends_with("Job"); }

    // These return parts of the pod template, as it was given. An absent part is null, or "".
    const Json& pod() const { return at(*template_, "spec"); }
    const Json& labels() const { return at(*template_, "metadata", "labels"); }
    const Json& annotations() const { return at(*template_, "metadata", "annotations"); }
    std::string annotation(const char* key) const;

    // Returns the sidecar's container if the workload was injected before, or null.
    const Json& earlier_sidecar() const { return named(at(pod(), "initContainers"), "outrider"); }

    // Returns the pod template of the output. The reference is valid until the next add().
    Json& wanted_template();

    bool is_beside(const Json& other) const { return share_namespace(object(), other); }

    // Finds an object of the input by its name, or returns null. The pointer is valid until the next add().
    Manifest* beside(std::string_view kind, std::string_view name) const;

    // Returns the Services that select the workload's pods.
    std::vector<Manifest*> services() const;

    // Returns the output's object of this kind and name in the workload's namespace, and creates that object
    // if the input does not have it. The reference is valid until the next add().
    Json& add(const char* api_version, const char* kind, const std::string& name);

    // Works like add(), for an object that the running pods need until they end. Helm, Argo CD and Flux
    // would otherwise delete the object at the start of a rollback.
    Json& add_lasting(const char* api_version, const char* kind, const std::string& name);

    // These record a message for the user, behind the workload's title.
    void note(const std::string& text) const;
    void warn(const std::string& text) const;

  private:
    ManifestIndex& all_;
    std::size_t index_;
    std::vector<std::string>& notes_;
    const std::size_t first_note_ = notes_.size();  // of this workload
    const Json* template_;
};

}  // namespace outrider::cli
