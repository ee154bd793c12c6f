#include "cli/inject/manifest_index.h"

#include <algorithm>

namespace outrider::cli {
namespace {

constexpr const char* kAnyKind = "";
constexpr const char* kEveryObjectTerm = "object";
constexpr const char* kAnyLabelsTerm = "any labels";

std::string name_term(std::string_view name) {
    return "name " + std::string(name);
}

std::string reference_term(std::string_view name) {
    return "reference " + std::string(name);
}

std::vector<std::string> label_terms(const Json& labels) {
    std::vector<std::string> terms;
    if (!labels.is_object()) return terms;
    for (auto label = labels.begin(); label != labels.end(); ++label) {
        if (label->is_string())
            terms.push_back("label " + std::string(label.key().c_str()) + "=" + text_of(*label));
    }
    return terms;
}

std::string port_term(const Json& port) {
    return "port " + (port.is_string() ? text_of(port) : std::to_string(number_of(port)));
}

// One way in which an object applies to pods or Services.
struct IndexedSelector {
    std::vector<std::string> required_terms;  // labels, or a port
    bool crosses_namespaces = false;
};

// Adds a peer of an egress rule. Without labels, such as in the usual rule for DNS, the peer concerns only
// the pods that use one of the rule's ports. A rule without ports needs no change, because it admits the
// sidecar too.
void add_egress_peer(const Json& rule, const Json& peer, std::vector<IndexedSelector>& selectors) {
    const bool crosses = peer.is_null() || peer.contains("ipBlock") || peer.contains("namespaceSelector");
    std::vector<std::string> labels = label_terms(at(peer, "podSelector", "matchLabels"));
    if (!labels.empty() && !peer.contains("ipBlock")) {
        selectors.push_back({std::move(labels), crosses});
        return;
    }
    for (const Json& entry : items_of(at(rule, "ports"))) {
        const Json& port = at(entry, "port");
        const bool is_single = port.is_string() || (port.is_number_integer() && !entry.contains("endPort"));
        selectors.push_back({is_single ? std::vector{port_term(port)} : std::vector<std::string>(), crosses});
    }
}

std::vector<IndexedSelector> selectors_of(const Json& object) {
    const std::string kind = text_of(at(object, "kind"));
    const Json& spec = at(object, "spec");
    if (kind == "Service" && !at(spec, "selector").empty()) return {{label_terms(at(spec, "selector"))}};
    if (kind == "PodMonitor" || kind == "ServiceMonitor")
        return {{label_terms(at(spec, "selector", "matchLabels")), spec.contains("namespaceSelector")}};
    if (kind != "NetworkPolicy") return {};

    // A policy also concerns the pods that its egress rules lead to.
    std::vector<IndexedSelector> selectors{{label_terms(at(spec, "podSelector", "matchLabels"))}};
    for (const Json& rule : items_of(at(spec, "egress"))) {
        if (at(rule, "to").empty()) add_egress_peer(rule, nullptr, selectors);
        for (const Json& peer : items_of(at(rule, "to")))
            add_egress_peer(rule, peer, selectors);
    }
    return selectors;
}

}  // namespace

std::string namespace_of(const Json& object) {
    return text_of(at(object, "metadata", "namespace"));
}

std::string name_of(const Json& object) {
    return text_of(at(object, "metadata", "name"));
}

ManifestIndex::ManifestIndex(std::vector<Manifest>& all) : all_(all) {
    std::map<std::string, std::size_t> uses;  // of each label, by selectors
    for (const Manifest& manifest : all) {
        for (const IndexedSelector& selector : selectors_of(*manifest.given)) {
            for (const std::string& label : selector.required_terms)
                ++uses[label];
        }
    }

    for (std::size_t i = 0; i < all.size(); ++i) {
        const Json& object = *all[i].given;
        const std::string kind = text_of(at(object, "kind"));
        const std::string space = namespace_of(object);
        positions_[{kAnyKind, kEveryObjectTerm}][space].push_back(i);
        if (kind.empty()) continue;

        positions_[{kind, kEveryObjectTerm}][space].push_back(i);
        positions_[{kind, name_term(name_of(object))}][space].push_back(i);
        for (const char* key : {"scaleTargetRef", "workloadRef"}) {
            if (const Json& name = at(object, "spec", key, "name"); name.is_string())
                positions_[{kind, reference_term(text_of(name))}][space].push_back(i);
        }
        // A selector is filed under its rarest label, because many may share one such as `env: prod`.
        for (const IndexedSelector& selector : selectors_of(object)) {
            const std::vector<std::string>& labels = selector.required_terms;
            const auto rarest =
                std::ranges::min_element(labels, {}, [&](const std::string& label) { return uses[label]; });
            const std::string term = rarest != labels.end() ? *rarest : kAnyLabelsTerm;
            positions_[{kind, term}][selector.crosses_namespaces ? "" : space].push_back(i);
        }
    }
}

Json& ManifestIndex::add(Json object) {
    positions_[{kAnyKind, kEveryObjectTerm}][namespace_of(object)].push_back(all_.size());
    all_.push_back({.given = nullptr, .wanted = std::move(object)});
    return all_.back().wanted;
}

std::vector<Manifest*> ManifestIndex::all_beside(const Json& object) const {
    return find(object, kAnyKind, {kEveryObjectTerm});
}

std::vector<Manifest*> ManifestIndex::beside(const Json& object, std::string_view kind) const {
    return find(object, kind, {kEveryObjectTerm});
}

std::vector<Manifest*> ManifestIndex::named(const Json& object, std::string_view kind,
                                            std::string_view name) const {
    return find(object, kind, {name_term(name)});
}

std::vector<Manifest*> ManifestIndex::referring_to(const Json& object, std::string_view kind,
                                                   std::string_view name) const {
    return find(object, kind, {reference_term(name)});
}

std::vector<Manifest*> ManifestIndex::selecting(const Json& object, std::string_view kind, const Json& labels,
                                                const Json& ports) const {
    std::vector<std::string> terms = label_terms(labels);
    terms.emplace_back(kAnyLabelsTerm);
    for (const Json& port : items_of(ports))
        terms.push_back(port_term(port));
    return find(object, kind, terms);
}

std::vector<Manifest*> ManifestIndex::find(const Json& object, std::string_view kind,
                                           const std::vector<std::string>& terms) const {
    const std::string own = namespace_of(object);
    std::vector<Manifest*> found;
    const auto collect = [&](const ByNamespace::value_type& space) {
        for (const std::size_t position : space.second)
            found.push_back(&all_[position]);
    };
    for (const std::string& term : terms) {
        const auto filed = positions_.find({std::string(kind), term});
        if (filed == positions_.end()) continue;
        if (own.empty()) {
            std::ranges::for_each(filed->second, collect);
            continue;
        }
        for (const std::string& name : {own, std::string()}) {
            if (const auto space = filed->second.find(name); space != filed->second.end()) collect(*space);
        }
    }
    std::ranges::sort(found);
    found.erase(std::unique(found.begin(), found.end()), found.end());
    return found;
}

}  // namespace outrider::cli
