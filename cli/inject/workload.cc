#include "cli/inject/workload.h"

#include <algorithm>
#include <span>

#include "base/contains.h"
#include "base/printable.h"
#include "cli/inject/control.h"

namespace outrider::cli {
namespace {

// Returns the keys that lead to the pod template. The list is empty unless the object is a workload.
std::vector<const char*> template_path(const Json& object) {
    const std::string version = text_of(at(object, "apiVersion"));
    const std::string type = version.substr(0, version.find('/') + 1) + text_of(at(object, "kind"));
    if (type == "batch/CronJob") return {"spec", "jobTemplate", "spec", "template"};
    // Skip an Argo Rollout with a workloadRef. It uses the pod template of a Deployment, so that Deployment
    // gets the sidecar instead.
    if (type == "argoproj.io/Rollout" && at(object, "spec", "workloadRef").is_null())
        return {"spec", "template"};
    for (const char* known : {"apps/Deployment", "apps/StatefulSet", "apps/DaemonSet", "batch/Job"}) {
        if (type == known) return {"spec", "template"};
    }
    return {};
}

}  // namespace

std::string title_of(const Json& object) {
    return printable_text(text_of(at(object, "kind")) + "/" + name_of(object));
}

bool is_workload(const Json& object) {
    return !template_path(object).empty();
}

const Json& pod_spec_of(const Json& object) {
    static const Json null;
    if (!is_workload(object) && at(object, "kind") != "Pod") return null;

    const Json* pod = &object;
    for (const char* key : template_path(object))
        pod = &at(*pod, key);
    return at(*pod, "spec");
}

bool share_namespace(const Json& one, const Json& other) {
    const std::string first = namespace_of(one);
    const std::string second = namespace_of(other);
    return first.empty() || second.empty() || first == second;
}

bool selects(const Json& selector, const Json& labels) {
    if (!selector.is_object()) return selector.is_null();
    for (auto label = selector.begin(); label != selector.end(); ++label) {
        if (at(labels, label.key().c_str()) != *label) return false;
    }
    return true;
}

bool expression_matches(const Json& expression, const Json& value) {
    const Json& test = at(expression, "operator");
    const bool is_listed = contains(items_of(at(expression, "values")), value);
    if (test == "In") return is_listed;
    if (test == "NotIn") return !is_listed;
    return test == "Exists" ? !value.is_null() : value.is_null();
}

bool label_selector_matches(const Json& selector, const Json& labels) {
    const auto matches = [&](const Json& expression) {
        return expression_matches(expression, at(labels, text_of(at(expression, "key")).c_str()));
    };
    return selects(at(selector, "matchLabels"), labels) &&
           std::ranges::all_of(items_of(at(selector, "matchExpressions")), matches);
}

Workload::Workload(ManifestIndex& all, std::size_t index, std::vector<std::string>& notes)
    : all_(all), index_(index), notes_(notes), template_(&object()) {
    for (const char* key : template_path(object())) {
        template_ = &at(*template_, key);
        if (!template_->is_object()) throw InjectRefusal{std::string(key) + " is missing, or is not a map"};
    }
    if (items_of(at(pod(), "containers")).empty()) throw InjectRefusal{"the pod template has no containers"};
    for (const char* key : {"containers", "initContainers", "volumes"}) {
        const Json& list = at(pod(), key);
        const auto is_map = [](const Json& item) { return item.is_object(); };
        if (!list.is_null() && !(list.is_array() && std::all_of(list.begin(), list.end(), is_map)))
            throw InjectRefusal{std::string(key) + " is not a list of maps"};
    }
}

std::string Workload::annotation(const char* key) const {
    return text_of(at(annotations(), key));
}

Json& Workload::wanted_template() {
    Json* value = &all_[index_].wanted;
    for (const char* key : template_path(object()))
        value = &(*value)[key];
    return *value;
}

Manifest* Workload::beside(std::string_view kind, std::string_view name) const {
    const std::vector<Manifest*> found = all_.named(object(), kind, name);
    return found.empty() ? nullptr : found.front();
}

std::vector<Manifest*> Workload::services() const {
    std::vector<Manifest*> found = all_.selecting(object(), "Service", labels());
    std::erase_if(found, [&](const Manifest* service) {
        const Json& selector = at(*service->given, "spec", "selector");
        // The Service that an earlier injection added for gossip carries no requests.
        if (selector.contains(kGossipLabel)) return true;
        return !selects(selector, labels());
    });
    return found;
}

Json& Workload::add(const char* api_version, const char* kind, const std::string& name) {
    const std::string own = namespace_of(object());
    for (Manifest* other : all_.named(object(), kind, name)) {
        if (namespace_of(*other->given) == own) return other->wanted;
    }
    Json created = {{"apiVersion", api_version}, {"kind", kind}, {"metadata", {{"name", name}}}};
    if (!own.empty()) created["metadata"]["namespace"] = own;
    return all_.add(std::move(created));
}

Json& Workload::add_lasting(const char* api_version, const char* kind, const std::string& name) {
    Json& added = add(api_version, kind, name);
    Json& marks = added["metadata"]["annotations"];
    marks.emplace("helm.sh/resource-policy", "keep");
    marks.emplace("kustomize.toolkit.fluxcd.io/prune", "disabled");
    marks.emplace("argocd.argoproj.io/sync-options", "Prune=false");
    // Argo CD would otherwise report the application as out of sync for as long as the object remains.
    marks.emplace("argocd.argoproj.io/compare-options", "IgnoreExtraneous");
    return added;
}

void Workload::note(const std::string& text) const {
    notes_.push_back(title_of(object()) + ": " + text);
}

void Workload::warn(const std::string& text) const {
    // Skip duplicate warnings, because a plan may write the sidecar's config file twice.
    const std::string line = "warning: " + title_of(object()) + ": " + text;
    if (!contains(std::span(notes_).subspan(first_note_), line)) notes_.push_back(line);
}

}  // namespace outrider::cli
