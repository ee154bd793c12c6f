// Finds the workloads among the objects of the input, and the other objects that belong to a workload.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "cli/inject/value.h"

namespace outrider::cli {

// Is thrown when a workload cannot get a sidecar that works. inject() turns it into its error.
struct InjectRefusal {
    std::string reason;
};

// All decisions read `given`, so the order of the objects does not matter.
struct Manifest {
    const Json* given;  // null for a new object
    Json wanted;
    std::size_t offset = 0;  // in the text
};

// Returns "Deployment/shop".
std::string title_of(const Json& object);
std::string name_of(const Json& object);
std::string namespace_of(const Json& object);
bool is_workload(const Json& object);
// Says whether each label of `selector` is among `labels`.
bool selects(const Json& selector, const Json& labels);

class Workload {
  public:
    // Throws InjectRefusal unless the object has a pod template with containers.
    Workload(std::vector<Manifest>& all, std::size_t index, std::vector<std::string>& notes);

    const Json& object() const { return *all_[index_].given; }
    std::string kind() const { return text_of(at(object(), "kind")); }
    bool is_job() const { return kind().ends_with("Job"); }

    // These return parts of the pod template, as given.
    const Json& pod() const { return at(*template_, "spec"); }
    const Json& labels() const { return at(*template_, "metadata", "labels"); }
    std::string annotation(const char* key) const;
    // Returns the sidecar of an earlier injection, or null.
    const Json& earlier_sidecar() const { return named(at(pod(), "initContainers"), "outrider"); }

    Json& wanted_template();

    // Says whether an object is in the workload's namespace. One without a namespace may be applied to any.
    bool is_beside(const Json& other) const;
    // These return objects of the input, in any namespace or in the workload's. add() invalidates the
    // pointers.
    std::vector<Manifest*> all_of_kind(std::string_view kind) const;
    std::vector<Manifest*> beside(std::string_view kind) const;
    Manifest* beside(std::string_view kind, std::string_view name) const;
    // Returns the Services that select the workload's pods.
    std::vector<Manifest*> services() const;
    // Returns the object to change. Adds it to the workload's namespace first, if the input lacks it.
    Json& add(const char* api_version, const char* kind, const std::string& name);

    void note(const std::string& text) const;
    void warn(const std::string& text) const;

  private:
    std::vector<Manifest>& all_;
    std::size_t index_;
    std::vector<std::string>& notes_;
    const Json* template_;
};

}  // namespace outrider::cli
